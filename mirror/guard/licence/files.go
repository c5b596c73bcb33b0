package licence

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Limits on the licence files of one module. Exceeding one adds [Unknown].
const (
	maxFiles    = 32
	maxFileSize = 256 << 10
)

// pattern returns an expression that ignores case. It is compiled on first use.
func pattern(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("(?i)" + expr) })
}

var (
	licenceName = pattern(`^(\w[\w.-]*[-_.])?((un)?licen[cs]e|copying)([-_.\d].*)?$`)
	// otherName matches programs and their data, and the licences of documentation and dependencies.
	otherName = pattern(`\.(go|sh|py|js|rb|proto|json|ya?ml|toml|csv|te?m?pl|png|svg)$|` +
		`(^|[-_.])(docs?|documentation|logo|header|template|(third|3rd)[-_]?party|dependencies)($|[-_.])`)
	mainName = pattern(`^(licen[cs]e|copying)(\.(txt|md|rst))?$`)
)

// IsFile reports whether a name, relative to the module's root, may be that of a licence file.
func IsFile(name string) bool {
	name, inFolder := strings.CutPrefix(name, "LICENSES/")
	if name == "" || strings.Contains(name, "/") {
		return false
	}
	return (inFolder || licenceName().MatchString(name)) && !otherName().MatchString(name)
}

// File is a file for which [IsFile] is true.
type File struct {
	Name string
	Open func() (io.ReadCloser, error)
}

// OfZip returns the licence of a verified module zip.
func OfZip(ctx context.Context, mv module.Version, r io.ReaderAt, size int64) (Expression, error) {
	release, err := artifact.ReserveZip(ctx, r, size)
	if err != nil {
		return "", err
	}
	defer release()

	z, err := zip.NewReader(r, size)
	if err != nil {
		return "", err
	}

	var files []File
	prefix := mv.String() + "/"
	for _, f := range z.File {
		if name := strings.TrimPrefix(f.Name, prefix); IsFile(name) {
			files = append(files, File{Name: name, Open: f.Open})
		}
	}
	return Of(files)
}

// Of returns the licence of a module with the given licence files. It changes the slice.
func Of(files []File) (Expression, error) {
	// Beside a licence in the root directory, LICENSES/ usually has those of dependencies.
	inRoot := func(f File) bool { return !strings.Contains(f.Name, "/") }
	if slices.ContainsFunc(files, inRoot) {
		files = slices.DeleteFunc(files, func(f File) bool { return !inRoot(f) })
	}
	slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })

	var ids []string
	if len(files) > maxFiles {
		ids, files = []string{Unknown}, files[:maxFiles]
	}

	var main content
	for _, f := range files {
		data, err := f.head(maxFileSize + 1)
		if err != nil {
			return "", fmt.Errorf("read %q: %w", f.Name, err)
		}

		c := contentOf(data)
		if main.offer == "" && c.offer != "" && mainName().MatchString(f.Name) {
			main = c // it may only refer to the other files
		} else if len(c.ids) == 0 {
			ids = append(ids, Unknown)
		}

		ids = append(ids, c.ids...)
		if len(data) > maxFileSize {
			ids = append(ids, Unknown)
		}
	}
	return combine(ids, main, files), nil
}

func (f File) head(limit int64) ([]byte, error) {
	r, err := f.Open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}
