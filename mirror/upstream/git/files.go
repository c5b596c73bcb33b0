package git

import (
	"context"
	"os"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Files provides the info, go.mod and zip of one version. The first request resolves the version to a
// commit. All others get the same result, even if the tag moves in between.
type Files struct {
	source *Source
	module module.Version
	pin    artifact.Pin[*revision]
}

// Open returns the files of a version. It does not contact the host.
func (s *Source) Open(mv module.Version) *Files { return &Files{source: s, module: mv} }

func (f *Files) revision(ctx context.Context) (*revision, error) {
	return f.pin.Get(ctx, func() (*revision, error) { return f.source.resolve(ctx, f.module) })
}

// Info returns the .info file.
func (f *Files) Info(ctx context.Context) ([]byte, error) {
	rev, err := f.revision(ctx)
	if err != nil {
		return nil, err
	}
	return rev.info.permanent().revInfo().JSON(), nil
}

// GoMod returns the go.mod.
func (f *Files) GoMod(ctx context.Context) ([]byte, error) {
	rev, err := f.revision(ctx)
	if err != nil {
		return nil, err
	}
	return rev.gomod, rev.filesErr
}

// Zip returns the zip, as a temporary file that disappears when it is closed.
func (f *Files) Zip(ctx context.Context) (zip *os.File, err error) {
	rev, err := f.revision(ctx)
	if err != nil {
		return nil, err
	}
	if rev.filesErr != nil {
		return nil, rev.filesErr
	}

	if rev.burst != nil {
		rev.burst.resume()
		defer rev.burst.leave()
	}

	s := f.source
	want := s.forVersion(s.isNew(ctx, f.module))
	err = s.withModuleAt(ctx, f.module.Path, rev.requestedAt, want, func(m *mod) error {
		zip, err = m.zip(ctx, rev)
		return err
	})
	return zip, err
}

// resolve resolves a version to a commit.
func (s *Source) resolve(ctx context.Context, mv module.Version) (rev *revision, err error) {
	arrived, isNew := time.Now(), s.isNew(ctx, mv)
	want := s.forVersion(isNew)
	resolve := func(m *mod) (err error) {
		if rev, err = m.resolve(ctx, mv.Version); err == nil {
			rev.requestedAt = arrived
		}
		return err
	}

	// A record or a commit hash fixes the content, so only a new tag can need newer refs.
	var joined *burst
	err = s.withModule(ctx, mv, arrived, want, func(m *mod) error {
		commit := m.refs.commits["refs/tags/"+m.rev(mv.Version)]
		if !isNew || commit == "" {
			return resolve(m)
		}

		joined = &m.repo.refs.burst
		joined.join(mv, commit, arrived)
		return nil
	})
	if joined == nil {
		return rev, err
	}
	defer joined.leave()

	since := joined.awaitBuild(ctx, arrived)
	want.refs = 0
	err = s.withModuleAt(ctx, mv.Path, since, want, resolve)
	if artifact.IsAbsent(err) && since.Before(arrived) {
		err = s.withModuleAt(ctx, mv.Path, arrived, want, resolve)
	}
	if err == nil {
		rev.burst = joined
	}
	return rev, err
}
