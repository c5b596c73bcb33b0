package licence

import (
	"archive/zip"
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/printable"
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
	readmeName = pattern(`^readme(\.(txt|md|markdown|rst))?$`)
	mainName   = pattern(`^(licen[cs]e|copying)(\.(txt|md|rst))?$`)
)

// IsFile reports whether a name, relative to the module's root, may be that of a licence file.
func IsFile(name string) bool {
	name, inFolder := strings.CutPrefix(name, "LICENSES/")
	if name == "" || strings.Contains(name, "/") {
		return false
	}
	return (inFolder || licenceName().MatchString(name)) && !otherName().MatchString(name)
}

// IsInput reports whether [Of] needs a file: a licence file, or the README.
func IsInput(name string) bool { return IsFile(name) || readmeName().MatchString(name) }

// File is a file for which [IsInput] is true.
type File struct {
	Name string
	Open func() (io.ReadCloser, error)
}

// OfZip returns the licence of a verified module zip.
func OfZip(ctx context.Context, mv module.Version, r io.ReaderAt, size int64) (artifact.Licence, error) {
	release, err := artifact.ReserveZip(ctx, r, size)
	if err != nil {
		return artifact.Licence{}, err
	}
	defer release()

	z, err := zip.NewReader(r, size)
	if err != nil {
		return artifact.Licence{}, err
	}

	var files []File
	prefix := mv.String() + "/"
	for _, f := range z.File {
		if name := strings.TrimPrefix(f.Name, prefix); IsInput(name) {
			files = append(files, File{Name: name, Open: f.Open})
		}
	}
	return Of(files)
}

// Of returns the licence of a module with the given files. It changes the slice.
func Of(files []File) (artifact.Licence, error) {
	slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	all, err := readLicences(files)
	if err != nil {
		return artifact.Licence{}, err
	}

	var ids []string
	for _, f := range all {
		ids = append(ids, f.ids...)
	}
	lacksText := func(term []string) bool {
		return !slices.ContainsFunc(term, func(id string) bool { return slices.Contains(ids, id) })
	}

	var main licenceFile
	unknownIn := ""
	for _, f := range all {
		// The main file may only refer to the other files.
		mayBeMain := main.name == "" && (len(all) == 1 || mainName().MatchString(f.name))
		isMain := mayBeMain && (f.offer != "" || f.declared != nil)
		if isMain {
			main = f
		}

		isUnknown := len(f.ids) == 0 && !isMain || slices.ContainsFunc(f.declared, lacksText)
		if isUnknown || slices.Contains(f.ids, Unknown) {
			ids, unknownIn = append(ids, Unknown), cmp.Or(unknownIn, f.name)
		}
	}

	found := combine(ids, main.content, all)
	if strings.HasSuffix(string(found), Unknown) {
		unknownIn = cmp.Or(unknownIn, main.name)
	}
	const maxName = 100
	unknownIn = printable.Truncate(printable.Line(unknownIn), maxName)
	return artifact.Licence{Expression: string(found), Detector: Detector, UnknownIn: unknownIn}, nil
}

// licenceFile is a file that has been read.
type licenceFile struct {
	name string
	content
}

// hasOwnLicence reports whether f has the module's licence, as LICENSE or LICENSE-MIT would, and
// not that of a dependency. If f has an SPDX expression, it must have all its texts.
func (f licenceFile) hasOwnLicence() bool {
	lacksText := func(id string) bool { return !slices.Contains(f.ids, id) }
	if len(f.ids) == 0 || f.ids[0] == Unknown || slices.ContainsFunc(slices.Concat(f.declared...), lacksText) {
		return false
	}
	return mainName().MatchString(f.name) || strings.Contains(strings.ToLower(f.name), family(f.ids[0]))
}

// readLicences reads those of the sorted files that state the module's licence.
func readLicences(files []File) (all []licenceFile, err error) {
	var root, folder, readmes []File
	for _, f := range files {
		switch {
		case !IsFile(f.Name):
			readmes = append(readmes, f)
		case strings.Contains(f.Name, "/"):
			folder = append(folder, f)
		case !f.isNote():
			root = append(root, f)
		}
	}

	// Beside the module's own licence, LICENSES/ has those of single files and of dependencies.
	all, err = readAll(root, contentOf)
	if err != nil || slices.ContainsFunc(all, licenceFile.hasOwnLicence) {
		return all, err
	}

	inFolder, err := readAll(folder, contentOf)
	if all = append(all, inFolder...); err != nil || len(all) > 0 {
		return all, err
	}

	all, err = readAll(readmes, contentOfReadme)
	return slices.DeleteFunc(all, func(f licenceFile) bool { return len(f.ids) == 0 }), err
}

func readAll(files []File, parse func([]byte) content) (all []licenceFile, _ error) {
	for i, f := range files {
		if i == maxFiles {
			return append(all, licenceFile{name: f.Name}), nil
		}

		data, err := bounded.ReadStart(f.Open, maxFileSize+1)
		if err != nil {
			return nil, fmt.Errorf("read %q: %w", f.Name, err)
		}

		c := parse(data)
		if len(data) > maxFileSize {
			c.ids = append(slices.Clone(c.ids), Unknown)
		}
		all = append(all, licenceFile{f.Name, c})
	}
	return all, nil
}

var tagLine = pattern(`(?m)^\W*SPDX-[\w-]+:.*`)

// isNote reports whether f has the SPDX tags of another file and no terms of its own, as
// go.sum.license does for go.sum (reuse.software/spec).
func (f File) isNote() bool {
	const maxNote = 600 // bytes; a file that is longer may have a licence text
	if !strings.HasSuffix(f.Name, ".license") {
		return false
	}

	data, _ := bounded.ReadStart(f.Open, maxNote+1) // readAll reports the error
	rest := copyrightLine().ReplaceAll(tagLine().ReplaceAll(data, nil), nil)
	return len(data) <= maxNote && tagLine().Match(data) && !hasTerms(wordsOf(string(rest)))
}
