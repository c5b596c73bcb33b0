package layout

import (
	"fmt"
	"html/template"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/units"
)

// sharedFuncs are the functions that all templates may call.
var sharedFuncs = template.FuncMap{
	"at":            newMoment,
	"date":          func(t time.Time) string { return t.UTC().Format("2006-01-02") },
	"size":          disk.Size,
	"grouped":       groupDigits,
	"count":         units.Count[int],
	"count64":       count64,
	"name":          ReadableName,
	"state":         func(s State, text string) Badge { return Badge{s, text} },
	"moduleURL":     ModuleURL,
	"packageURL":    PackageURL,
	"sourceURL":     SourceURL,
	"diffURL":       DiffURL,
	"dependentsURL": DependentsURL,
	"refusedURL":    RefusedURL,
}

// State is a health level. Pages show it as text as well as colour, for colour-blind users.
type State uint8

// The states, from good to bad.
const (
	OK   State = iota
	Warn       // working, but needs attention
	Bad        // not working

	Note // neither good nor bad
)

// String returns the CSS class of s.
func (s State) String() string { return [...]string{"ok", "warn", "bad", "note"}[s] }

// Badge is a state with a text that describes it. It is the data for the "pill" template.
type Badge struct {
	State State
	Text  string
}

// Sign returns the symbol that is shown beside the text.
func (b Badge) Sign() string { return [...]string{"✓", "!", "✕", "·"}[b.State] }

// moment is a time, formatted for the template "when". page.js keeps the age in Text up to date.
type moment struct {
	Stamp string // machine-readable, in RFC 3339 format
	Full  string // the date and time for people to read
	Text  string // the age, such as "5 min ago"
}

func newMoment(now, t time.Time) moment {
	t = t.UTC()
	return moment{
		Stamp: t.Format(time.RFC3339),
		Full:  t.Format("2006-01-02 15:04:05 UTC"),
		Text:  age(now.Sub(t)),
	}
}

// count64 formats a number with a noun, as in "1 change" or "2 changes".
func count64(n int64, what string) string {
	if n != 1 {
		what += "s"
	}
	return groupDigits(n) + " " + what
}

// age formats the time since an event. page.js must use the same format.
func age(d time.Duration) string {
	s := int64(d / time.Second)
	switch {
	case s < 2:
		return "now"
	case s < 100:
		return fmt.Sprintf("%d s ago", s)
	case s < 100*60:
		return fmt.Sprintf("%d min ago", s/60)
	case s < 48*3600:
		return fmt.Sprintf("%d h ago", s/3600)
	default:
		return fmt.Sprintf("%d days ago", s/86400)
	}
}

// groupDigits formats a number with a thin space as the thousands separator.
func groupDigits(n int64) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "\u202f" + s[i:]
	}
	return s
}

// Limits for a list on one page. A module's author can make names very long, so limiting the number
// of rows is not enough to bound the size of the page.
const (
	MaxRows     = 2000
	maxRowBytes = 512 << 10 // total size of all names, links and text, before HTML escaping
)

// Fit returns as many leading rows as fit on one page, and at least one. The size function returns
// the total length in bytes of a row's names, links and text.
func Fit[T any](rows []T, size func(T) int) []T {
	left := maxRowBytes
	for i, row := range rows {
		left -= size(row)
		if i == MaxRows || i > 0 && left < 0 {
			return rows[:i]
		}
	}
	return rows
}
