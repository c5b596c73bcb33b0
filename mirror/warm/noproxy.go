package warm

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
)

// errNoProxy is the result for a module that a run must not name to the mirror. The mirror would
// take it for public, and pass its name on to the upstream and the checksum database.
var errNoProxy = &versionError{text: "it matches your GOPRIVATE or GONOPROXY, and the mirror does not serve it " +
	"as a private module; give it a `match` entry under `private`, or take it out of that list if it is public"}

// checkNoProxy returns errNoProxy if a module must not be requested. See [Config.NoProxy].
func (c *Config) checkNoProxy(modulePath string) error {
	if modulePath == toolchain.Path || !module.MatchPrefixPatterns(c.NoProxy, modulePath) {
		return nil
	}

	entries, err := c.Entries()
	if err != nil {
		return err
	}
	if !entries.IsServed(modulePath) {
		return errNoProxy
	}
	return nil
}

// checkedSource checks the module path of each request. A run calls the other methods of a [Source]
// only for versions that get has delivered.
type checkedSource struct {
	Source
	check func(modulePath string) error
}

func (s checkedSource) get(ctx context.Context, req artifact.Request, limit int) ([]byte, error) {
	if err := s.check(req.Module.Path); err != nil {
		return nil, err
	}
	return s.Source.get(ctx, req, limit)
}

// markNoProxy gives errNoProxy to the versions that must not be requested. That includes those that
// the plan has not requested so far, because the caller of [Plan] would do so.
func (r *run) markNoProxy() error {
	for mv, it := range r.items {
		switch err := r.checkNoProxy(mv.Path); {
		case err == nil:
			continue
		case err != errNoProxy:
			return err
		case it.onlyInfo:
			r.skip(mv, err.Error())
		case it.err == nil:
			it.err = err
		}
	}
	return nil
}
