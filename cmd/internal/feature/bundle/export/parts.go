package export

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/base/disk"
)

// layout assigns files to the parts of a bundle. Every part repeats the common files, such as tree
// heads and rules. Other files are added in groups, such as a version with its proof, and a group
// is never split across parts.
type layout struct {
	databases []bundle.Database
	common    []file
	limit     int64 // maximum size of a part, in bytes

	// files holds the files of all parts, in order. Lookups by name are reset for each new part, so
	// Find searches only the current one.
	files              bundle.Index
	parts              []int64 // the position in files at which each part begins
	size, contentsSize int64   // current sizes of the last part and its CONTENTS, in bytes
}

// headroom is the space reserved in each part for the CONTENTS header, the encryption header, the
// signature and the tar trailer.
const headroom = 32 << 10

func newLayout(split int64, tempDir string) *layout {
	l := &layout{limit: math.MaxInt64, files: bundle.NewIndex(tempDir)}
	if split > 0 {
		// Encryption adds 16 bytes per 64 KiB, or 1/4096. Reserve twice as much.
		l.limit = split - split/2048 - headroom
	}
	return l
}

// layOut fetches the proofs and the rules, and assigns all files to the parts into which the bundle
// is split.
func (r *run) layOut(ctx context.Context, l *layout, earlier bundle.Trees) error {
	for _, database := range slices.Sorted(maps.Keys(r.proofs)) {
		p, err := r.addProofs(ctx, database, earlier[database])
		if err != nil {
			return fmt.Errorf("proofs of %s: %w", database, err)
		}
		l.common = append(l.common, p.common...)
		l.databases = append(l.databases, bundle.Database{Name: database, Size: p.size})
	}

	rules, feeds, err := r.addRules(ctx)
	if err != nil {
		return fmt.Errorf("rules: %w", err)
	}
	l.common = append(l.common, rules...)

	l.startPart()
	// Placing an empty group checks that the common files alone fit in a part.
	if err := l.place("the proofs and rules of each part", nil); err != nil {
		return err
	}
	for _, f := range feeds {
		if err := l.place("an advisory feed", []file{f}); err != nil {
			return err
		}
	}

	for _, path := range r.selection.paths() {
		if err := r.placeModule(l, path); err != nil {
			return err
		}
		if err := context.Cause(ctx); err != nil {
			return err
		}
	}
	return cmp.Or(r.selection.Err(), r.tiles.Err(), l.files.Err())
}

// placeModule adds each version of a module to the layout, together with its proof and the module's
// version list.
func (r *run) placeModule(l *layout, path string) (err error) {
	list := r.selection.listOf(path)
	for _, v := range r.selection.versionsOf(path) {
		r.report.count(v)

		var proof []file
		if v.Database != "" {
			if proof, err = r.proofs[v.Database].prove(r.spool, v); err != nil {
				return err
			}
		}
		if err := l.place(v.Module.String(), slices.Concat(proof, v.Files, list)); err != nil {
			return err
		}
	}
	return l.place("the list of "+path, list) // adds nothing if a version has brought it
}

func (l *layout) startPart() {
	l.files.Forget()
	l.parts = append(l.parts, l.files.End())
	l.size, l.contentsSize = 0, 0
	l.add(l.missingFiles(l.common))
}

// filesOf yields the files of the part with index i.
func (l *layout) filesOf(i int) iter.Seq[file] {
	if i+1 < len(l.parts) {
		return l.files.Entries(l.parts[i], l.parts[i+1])
	}
	return l.files.Entries(l.parts[i], l.files.End())
}

// missingFiles returns the files in group that the current part does not contain yet, without
// duplicates.
func (l *layout) missingFiles(group []file) (files []file) {
	for _, f := range group {
		if _, has := l.files.Find(f.Name); !has && !slices.Contains(files, f) {
			files = append(files, f)
		}
	}
	return files
}

// place adds a group of files to the current part, or starts a new part if they do not fit.
func (l *layout) place(what string, group []file) error {
	files := l.missingFiles(group)
	if _, fits := l.fits(files); !fits {
		l.startPart()
		files = l.missingFiles(group)
	}

	if size, fits := l.fits(files); !fits {
		// Suggest a size that is still enough after newLayout has subtracted its reserves.
		suggestedSize := size + size/1024 + 2*headroom
		return fmt.Errorf("a part with %s needs %s; raise --split", what, disk.Size(suggestedSize))
	}
	if len(l.parts) > bundle.MaxParts {
		return fmt.Errorf("the bundle needs more than %d parts; raise --split", bundle.MaxParts)
	}
	l.add(files)
	return nil
}

// fits returns the size that the last part would have with the files added, and reports whether it
// would stay within the limits.
func (l *layout) fits(files []file) (size int64, ok bool) {
	size, contentsSize := l.size, l.contentsSize
	for _, f := range files {
		total, line := f.Cost()
		size += total
		contentsSize += line
	}
	return size, size <= l.limit && contentsSize <= bundle.MaxContents-headroom
}

func (l *layout) add(files []file) {
	for _, f := range files {
		total, line := f.Cost()
		l.size += total
		l.contentsSize += line
		l.files.Add(f)
	}
}
