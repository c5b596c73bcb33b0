package receive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/bundle"
	"modmirror/cmd/internal/importer"
	"modmirror/cmd/internal/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/warm/modlist"
)

// versions implements [source.Source] for a part.
type versions struct{ *part }

func (s versions) Describe() (string, int) { return "a bundle", s.versions }
func (s versions) Close() error            { return nil }

func (s versions) Versions(context.Context) iter.Seq2[source.Version, error] {
	return func(yield func(source.Version, error) bool) {
		for mv := range s.noted {
			if mv.Version != "" && !yield(s.version(mv), s.err()) {
				return
			}
		}
	}
}

func (s versions) version(mv module.Version) source.Version {
	zip := artifactAt(mv, artifact.Zip)
	v := source.Version{Module: mv, Mod: true, Zip: s.bundle.Lists(zip), Private: s.isPrivate(mv), Files: files{s.part, mv}}
	switch {
	case v.Private && !s.signed:
		v.Err = &importer.KindError{Kind: Unsigned, Reason: "it is private, so only the exporter's signature vouches for it"}
	case v.Private && !v.Zip && s.hasInfo(mv):
		info, err := s.bundle.ReadFile(artifactAt(mv, artifact.Info))
		v.ZipSum, v.Err = bundle.SumIn(info), withKind(err)
	case !v.Private && v.Zip && !s.bundle.Has(zip) && s.bundle.Has(artifactAt(mv, artifact.Mod)):
		// The zip is missing. Import the go.mod anyway, because builds of other versions may need
		// it.
		v.Zip = false
		s.count(importer.Problem{Kind: importer.Incomplete, Module: mv.Path, Version: mv.Version, Reason: "its zip is not in the archive"})
	}
	return v
}

func (p *part) isPrivate(mv module.Version) bool { return p.database(mv) == "" }

// database returns the checksum database of a public version, or "".
func (p *part) database(mv module.Version) string {
	name, _ := p.names.Get(mv.String())
	return string(name)
}

// hasInfo reports whether the bundle lists a usable .info file for mv. Such files are trusted only
// if the bundle's signature was verified.
func (p *part) hasInfo(mv module.Version) bool {
	return p.signed && p.bundle.Lists(artifactAt(mv, artifact.Info))
}

// lookup reads the checksum database's lookup response for a public version from the bundle.
func (p *part) lookup(database string, mv module.Version) ([]byte, error) {
	b, err := p.bundle.ReadFile(bundle.Place{Role: bundle.Lookup, Database: database, Module: mv})
	return b, withKind(err)
}

// pins returns the operator-supplied go.sum entries for the versions in this part. It drops the
// other entries, because their versions may be in a different part.
func (p *part) pins() *modlist.List {
	l := &modlist.List{Versions: map[module.Version]*modlist.Entry{}}
	for mv, e := range p.Sums.Versions {
		if _, listed := p.names.Get(mv.String()); listed {
			l.Versions[mv] = e
		}
	}
	return l
}

func artifactAt(mv module.Version, k artifact.Kind) bundle.Place {
	return bundle.Place{Role: bundle.Artifact, Module: mv, Kind: k}
}

// files implements [source.Files].
type files struct {
	*part
	mv module.Version
}

func (f files) Read(_ context.Context, k artifact.Kind) ([]byte, error) {
	if k == artifact.Info && !f.hasInfo(f.mv) {
		return nil, fs.ErrNotExist
	}
	b, err := f.bundle.ReadFile(artifactAt(f.mv, k))
	return b, withKind(err)
}

// maxHeldZip is the size in bytes of the largest zip that is buffered in memory. It is small
// because hundreds of zips may be waiting in batches.
const maxHeldZip = 32 << 10

// OpenZip returns a copy of the zip, so that changes to the bundle file cannot affect it after it
// has been verified.
func (f files) OpenZip(context.Context) (z *source.Zip, err error) {
	place := artifactAt(f.mv, artifact.Zip)
	r, size, err := f.bundle.Open(place)
	switch {
	case err != nil:
	case size <= maxHeldZip && f.Conn != nil && !f.isPrivate(f.mv):
		// A public zip is checked by the node and not by this process, so it needs no local file.
		z, err = source.HoldZip(r, size)
	default:
		z, err = source.CopyZip(f.Work, r)
	}
	if errors.Is(err, bundle.ErrMissing) || errors.Is(err, bundle.ErrAltered) {
		return nil, withKind(fmt.Errorf("%s: %w", place.Name(), err))
	}
	return z, err
}
