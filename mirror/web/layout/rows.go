package layout

// Limits of a list on one page. The author of a module chooses the names in it, so a number of rows
// alone does not bound the page.
const (
	MaxRows     = 2000
	maxRowBytes = 512 << 10 // of names, links and texts, before they are escaped
)

// Fit returns the first rows that fit on one page, and at least one. size returns the bytes of a
// row's names, links and texts.
func Fit[T any](rows []T, size func(T) int) []T {
	left := maxRowBytes
	for i, row := range rows {
		if left -= size(row); i == MaxRows || i > 0 && left < 0 {
			return rows[:i]
		}
	}
	return rows
}
