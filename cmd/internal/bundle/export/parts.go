package export

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"golang.org/x/mod/semver"

	"modmirror/cmd/internal/bundle"
	"modmirror/mirror/base/disk"
)

// layout divides files into parts. Each part has the common files, and whole groups of others.
type layout struct {
	databases []bundle.Database
	common    []file
	limit     int64 // bytes of a part

	parts        [][]file
	has          map[string]bool // the names in the last part
	size, listed int64           // bytes of the last part, and of its list of contents
}

// headroom is for the headers of CONTENTS and of age, the signature, and the end of the archive.
const headroom = 32 << 10

// layOut gets the proofs and the rules, and divides all files.
func (r *run) layOut(ctx context.Context, earlier bundle.Trees) (*layout, error) {
	versions := slices.SortedFunc(maps.Values(r.versions), func(a, b *version) int {
		if a.Path != b.Path {
			return strings.Compare(a.Path, b.Path)
		}
		return semver.Compare(a.Version.Version, b.Version.Version)
	})
	l := &layout{limit: math.MaxInt64}
	if r.Split > 0 {
		l.limit = r.Split - r.Split>>11 - headroom // age adds 16 bytes to each 64 KiB
	}
	databases := map[string]*proofs{}
	for _, v := range versions {
		if v.database == "" || databases[v.database] != nil {
			continue
		}
		p, err := r.addProofs(ctx, v.database, earlier[v.database])
		if err != nil {
			return nil, fmt.Errorf("proofs of %s: %w", v.database, err)
		}
		databases[v.database], l.common = p, append(l.common, p.common...)
		l.databases = append(l.databases, bundle.Database{Name: v.database, Size: p.size})
	}
	rules, feeds, err := r.addRules(ctx)
	if err != nil {
		return nil, fmt.Errorf("rules: %w", err)
	}
	l.common = append(l.common, rules...)
	l.startPart()
	if err := l.place("the proofs and rules of each part", nil); err != nil {
		return nil, err
	}
	for _, f := range feeds {
		if err := l.place("an advisory feed", []file{f}); err != nil {
			return nil, err
		}
	}
	for _, v := range versions {
		r.report.count(v)
		var proof []file
		if v.database != "" {
			if proof, err = databases[v.database].prove(r.spool, v); err != nil {
				return nil, err
			}
		}
		if err := l.place(v.String(), slices.Concat(proof, v.files, r.lists[v.Path])); err != nil {
			return nil, err
		}
	}
	r.versions, r.asked = nil, nil
	return l, nil
}

func (l *layout) startPart() {
	l.parts, l.has, l.size, l.listed = append(l.parts, nil), map[string]bool{}, 0, 0
	l.add(l.common)
}

// place adds a group of files to the last part, or to a new one.
func (l *layout) place(what string, group []file) error {
	if _, fits := l.fits(group); !fits {
		l.startPart()
	}
	if size, fits := l.fits(group); !fits {
		return fmt.Errorf("a part with %s needs %s; raise --split", what, disk.Size(size+size>>10+2*headroom))
	}
	if len(l.parts) > bundle.MaxParts {
		return fmt.Errorf("the bundle needs more than %d parts; raise --split", bundle.MaxParts)
	}
	l.add(group)
	return nil
}

// fits returns the size of the last part with a group, and whether that is within the limits.
func (l *layout) fits(group []file) (size int64, ok bool) {
	size, listed := l.size, l.listed
	for _, f := range group {
		if !l.has[f.Name] {
			total, line := f.Cost()
			size, listed = size+total, listed+line
		}
	}
	return size, size <= l.limit && listed <= bundle.MaxContents-headroom
}

func (l *layout) add(group []file) {
	last := &l.parts[len(l.parts)-1]
	for _, f := range group {
		if !l.has[f.Name] {
			total, line := f.Cost()
			l.has[f.Name], l.size, l.listed = true, l.size+total, l.listed+line
			*last = append(*last, f)
		}
	}
}
