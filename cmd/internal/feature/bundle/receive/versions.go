package receive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/warm/modlist"
)

// versionSource implements [source.Source] for one part of a bundle.
type versionSource struct{ *part }

func (s versionSource) Describe() (string, int) { return "a bundle", s.versionCount }
func (s versionSource) Close() error            { return nil }

func (s versionSource) Versions(context.Context) iter.Seq2[source.Version, error] {
	return func(yield func(source.Version, error) bool) {
		for mv := range s.allNames {
			if mv.Version != "" && !yield(s.version(mv), s.err()) {
				return
			}
		}
	}
}

func (s versionSource) version(mv module.Version) source.Version {
	zip := artifactAt(mv, artifact.Zip)
	v := source.Version{
		Module:  mv,
		Mod:     true,
		Zip:     s.bundle.Lists(zip),
		Private: s.isPrivate(mv),
		Files:   versionFiles{part: s.part, mv: mv},
	}
	switch {
	case v.Private && !s.signed:
		v.Err = &importer.KindError{
			Kind:   Unsigned,
			Reason: "it is private, so only the exporter's signature vouches for it",
		}
	case v.Private && !v.Zip && s.hasInfo(mv):
		info, err := s.bundle.ReadFile(artifactAt(mv, artifact.Info))
		v.ZipSum, v.Err = bundle.SumIn(info), withKind(err)
	case !v.Private && v.Zip && s.hasModWithoutZip(mv):
		// The zip is missing. Import the go.mod anyway, because builds of other versions may need
		// it.
		v.Zip = false
		s.addProblem(importer.Problem{
			Kind:    importer.Incomplete,
			Module:  mv.Path,
			Version: mv.Version,
			Reason:  "its zip is not in the archive",
		})
	}
	return v
}

// hasModWithoutZip reports whether the archive contains the go.mod of mv but not its zip.
func (p *part) hasModWithoutZip(mv module.Version) bool {
	return !p.bundle.Has(artifactAt(mv, artifact.Zip)) && p.bundle.Has(artifactAt(mv, artifact.Mod))
}

func (p *part) isPrivate(mv module.Version) bool { return p.database(mv) == "" }

// database returns the name of the checksum database that covers mv, or "" if mv is private.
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

// expectedSums returns the operator-supplied go.sum entries for the versions in this part. It drops
// the other entries, because their versions may be in a different part.
func (p *part) expectedSums() *modlist.List {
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

// versionFiles implements [source.Files].
type versionFiles struct {
	*part
	mv module.Version
}

func (f versionFiles) Read(_ context.Context, k artifact.Kind) ([]byte, error) {
	if k == artifact.Info && !f.hasInfo(f.mv) {
		return nil, fs.ErrNotExist
	}
	b, err := f.bundle.ReadFile(artifactAt(f.mv, k))
	return b, withKind(err)
}

// maxBufferedZip is the size in bytes of the largest zip that is buffered in memory. It is small
// because hundreds of zips may be waiting in batches.
const maxBufferedZip = 32 << 10

// OpenZip returns a copy of the zip, so that changes to the bundle file cannot affect it after it
// has been verified.
func (f versionFiles) OpenZip(context.Context) (*source.Zip, error) {
	place := artifactAt(f.mv, artifact.Zip)
	zip, err := f.copyZip(place)
	if errors.Is(err, bundle.ErrMissing) || errors.Is(err, bundle.ErrAltered) {
		return nil, withKind(fmt.Errorf("%s: %w", place.Name(), err))
	}
	return zip, err
}

// copyZip copies a zip from the bundle into memory or into a temporary file.
func (f versionFiles) copyZip(place bundle.Place) (*source.Zip, error) {
	r, size, err := f.bundle.Open(place)
	if err != nil {
		return nil, err
	}

	// This process needs a file only to verify a zip itself, which it does in a dry run and for
	// private versions. Other zips are verified by the node.
	if size <= maxBufferedZip && f.Conn != nil && !f.isPrivate(f.mv) {
		return source.HoldZip(r, size)
	}
	return source.CopyZip(f.Work, r)
}
