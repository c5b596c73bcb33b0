package git

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/lru"
)

// Source serves modules from git, either for one private entry in the configuration or for all
// public modules. Its errors match [fs.ErrNotExist], [artifact.ErrPolicy] (as a [*Refused]),
// [artifact.ErrWithheld] or [artifact.ErrUnavailable].
type Source struct {
	// LFS must be set before the first request for a private module.
	LFS LFS

	clones *Clones
	entry  string
	// serial distinguishes this Source from earlier ones that were created for the same
	// configuration entry.
	serial int
	rule   Rule
	login  auth
	ssh    SSH
	// pages looks up repositories through go-import pages. No lookups are needed if the rule
	// determines the URL.
	pages *pages
	// public restricts the hosts that may be contacted for public modules. It is nil for a source
	// of private modules.
	public Network

	hosts hosts
	tips  branchTips
	sums  lru.Cache[string, string] // the results of [mod.sum]; unused for public modules
	// lastListedAt is when the refs of any repository of this source were last listed successfully.
	lastListedAt atomic.Pointer[time.Time]
}

// Source returns a Source for one entry of the private-module configuration. Sources with the same
// entry name share their clones.
func (s *Clones) Source(entry string, rule Rule, login Login, ssh SSH) *Source {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.serial++
	source := &Source{clones: s, entry: entry, serial: s.serial, rule: rule, login: auth{read: login}, ssh: ssh}
	source.login.backoff = new(credential.Backoff)
	source.sums = lru.New[string, string](sumsBytes)
	source.pages = source.newPages(s.config.Transport)
	s.sources = append(s.sources, source)
	return source
}

// Close unregisters the source and drops its idle repositories from memory. Their clones stay on
// disk, and requests in flight can finish.
func (s *Source) Close() {
	for _, h := range s.hosts.all() {
		h.Close()
	}

	c := s.clones
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sources = slices.DeleteFunc(c.sources, func(o *Source) bool { return o == s })
	for key, r := range c.repos {
		if idle, _ := r.idleSince(); idle && r.source == s {
			c.forget(key)
		}
	}
}

// withModule locates a module and calls f. If the result is "not found", it retries with newer data,
// in case the revision has just been pushed. The version is empty for a list or @latest.
func (s *Source) withModule(ctx context.Context, mv module.Version, arrived time.Time, want freshness,
	f func(m *mod) error) error {
	isLocated := false
	err := s.withModuleAt(ctx, mv.Path, arrived, want, func(m *mod) error {
		isLocated = true
		err := f(m)
		if artifact.IsAbsent(err) && want.missing == 0 && m.isPackageDir(ctx, mv.Version) {
			want.missing = packageDirLag
		}
		return err
	})

	newer := want
	newer.place, newer.refs = s.lag(), min(want.refs, want.missing)
	if !isLocated {
		newer.place = max(want.missing, s.clones.config.ListEvery) // nothing else limits the pages
	}

	if !artifact.IsAbsent(err) || newer == want {
		return err
	}
	return s.withModuleAt(ctx, mv.Path, arrived, newer, f)
}

// withModuleAt locates a module and calls f, for a request that arrived at the given time.
func (s *Source) withModuleAt(ctx context.Context, modulePath string, arrived time.Time, want freshness,
	f func(m *mod) error) (err error) {
	defer func() {
		if errors.As(err, new(*Refused)) {
			s.pages.forget(modulePath)
		}
	}()

	r, p, err := s.locate(ctx, modulePath, arrived.Add(-want.place))
	if err != nil {
		return err
	}
	defer r.release()

	// Start again if a ref moves between listing the refs and fetching its commit.
	const maxAttempts = 3
	for range maxAttempts {
		err = r.retryIfDamaged(ctx, func() error {
			refs, at, err := r.refs.forRequest(ctx, arrived, want.refs)
			if err != nil {
				return err
			}
			artifact.NoteAge(ctx, at)

			m, err := view{repo: r, refs: refs}.module(modulePath, p)
			if err != nil {
				return err
			}
			if err := m.checkRefused(); err != nil {
				return err
			}
			return m.concealDetour(f(m))
		})
		if !errors.Is(err, errMoved) {
			break
		}
	}

	return err
}

// resolve resolves a version to a commit. Calls that share an [artifact.WithPin] context get the
// same result, even if the tag moves in between.
func (s *Source) resolve(ctx context.Context, mv module.Version) (*revision, error) {
	return artifact.Pinned(ctx, func() (*revision, error) { return s.resolveNow(ctx, mv) })
}

func (s *Source) resolveNow(ctx context.Context, mv module.Version) (rev *revision, err error) {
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

// Info returns the .info file of a version.
func (s *Source) Info(ctx context.Context, mv module.Version) ([]byte, error) {
	rev, err := s.resolve(ctx, mv)
	if err != nil {
		return nil, err
	}
	return rev.info.permanent().JSON(), nil
}

// Query resolves a branch, tag or commit and returns the resulting .info file.
func (s *Source) Query(ctx context.Context, modulePath, query string) (b []byte, err error) {
	if query == "latest" {
		return s.Latest(ctx, modulePath)
	}

	mv := module.Version{Path: modulePath, Version: query}
	defer s.hosts.branches.begin(mv)()

	err = s.withModule(ctx, mv, time.Now(), s.forQuery(mv), func(m *mod) error {
		i, err := m.stat(ctx, query)
		if err == nil && m.hasLeftStoredCommit(ctx, query, i) {
			i.Origin.Sum, err = m.sum(ctx, i)
		}
		if artifact.IsFailure(err) { // the host has listed a commit that the clone lacks
			return artifact.MayHaveMoved(err)
		}
		if err == nil {
			b = i.JSON()
			s.tips.note(mv, m)
		}
		return err
	})
	return b, s.tips.markIfMoved(mv, markIfUnreadable(err))
}

// GoMod returns the go.mod of a version.
func (s *Source) GoMod(ctx context.Context, mv module.Version) ([]byte, error) {
	rev, err := s.resolve(ctx, mv)
	if err != nil {
		return nil, err
	}
	return rev.gomod, rev.filesErr
}

// Zip returns the zip of a version, as a temporary file that disappears when it is closed.
func (s *Source) Zip(ctx context.Context, mv module.Version) (f *os.File, err error) {
	rev, err := s.resolve(ctx, mv)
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

	isNew := s.isNew(ctx, mv)
	err = s.withModuleAt(ctx, mv.Path, rev.requestedAt, s.forVersion(isNew), func(m *mod) error {
		f, err = m.zip(ctx, rev)
		return err
	})
	return f, err
}

// Versions returns the module's tagged versions, one per line. If there are none, it returns an
// empty list if the module exists on the default branch, and an error otherwise.
func (s *Source) Versions(ctx context.Context, modulePath string) (b []byte, err error) {
	err = s.withModule(ctx, module.Version{Path: modulePath}, time.Now(), s.forList(), func(m *mod) error {
		list, err := m.versions(ctx)
		if err != nil {
			return err
		}

		if len(list) == 0 {
			_, err = m.headInfo(ctx)
		} else if m.readAs != "" {
			// If the module was read from a different repository than its path suggests, check that
			// @latest resolves. The mirror learns the actual repository from @latest, because a
			// version list cannot carry that information.
			_, err = m.highestInfo(ctx)
		}
		b = artifact.FormatList(list)
		return m.markIfPackage(ctx, err)
	})
	return b, err
}

// Latest returns the .info file for @latest.
//
// For a private module, that is the highest tagged version, or the newest commit if there is none.
// The mirror calls Latest along with every version list, so the call must be cheap. When the mirror
// needs the newest commit, it sends a separate query for HEAD.
//
// For a public module it is the newest commit, because the go command requests @latest only if no
// tagged version is suitable.
func (s *Source) Latest(ctx context.Context, modulePath string) (b []byte, err error) {
	err = s.withModule(ctx, module.Version{Path: modulePath}, time.Now(), s.forList(), func(m *mod) error {
		var i *info
		if s.public != nil {
			i, err = m.headInfo(ctx)
		}
		if s.public == nil || artifact.IsAbsent(err) {
			i, err = m.highestInfo(ctx)
		}
		if err == nil {
			b = i.JSON()
		}
		return m.markIfPackage(ctx, err)
	})
	return b, err
}
