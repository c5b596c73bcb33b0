package upstream

import (
	"context"
	"errors"
	"io/fs"
	"regexp"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
)

// removalText matches the words before the reason in a mirror's refusal of a removed version. Behind a
// gateway that drops [artifact.CodeHeader], only these words show the removal.
var removalText = regexp.MustCompile(`^\S+@\S+ was removed from this mirror: `)

// removalOf converts a mirror's refusal of a removed version into a block for m, leaving its Time
// unset. It returns false for other errors.
func removalOf(m module.Version, err error) (artifact.Block, bool) {
	e, ok := errors.AsType[*Error](err)
	if !ok || !errors.Is(e.class, artifact.ErrRemoved) {
		return artifact.Block{}, false
	}

	reason := "the upstream mirror has removed it"
	if start := removalText.FindString(e.Reason); start != "" {
		reason += ": " + strings.TrimPrefix(e.Reason, start)
	}
	reason = printable.Truncate(printable.Line(reason), artifact.MaxBlockText)
	return artifact.Block{Module: m, Source: sourceName(e.Source), Reason: reason, Removed: true}, true
}

// Recheck is like [List.Recheck] for the mirror at s, but finds only removals. That mirror fetches
// nothing for the request.
func (s *Endpoint) Recheck(ctx context.Context, m module.Version) (_ artifact.Block, removed bool, _ error) {
	err := s.requestInfo(ctx, "/cached-only", m)
	if block, ok := removalOf(m, err); ok {
		return block, true, nil
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrContentRefused) {
		err = nil
	}
	return artifact.Block{}, false, err
}

// ServesAgain reports whether the mirror at s has undone a removal. It does not request the zip,
// because the removal has erased that mirror's copy. A 404 proves nothing.
func (s *Endpoint) ServesAgain(ctx context.Context, b artifact.Block) (bool, error) {
	err := s.requestInfo(ctx, "", b.Module)
	switch {
	case errors.Is(err, artifact.ErrRemoved), errors.Is(err, fs.ErrNotExist):
		return false, nil
	case errors.Is(err, artifact.ErrContentRefused):
		return true, nil // a mirror checks its removals before its policy
	}
	return err == nil, err
}

func (s *Endpoint) requestInfo(ctx context.Context, prefix string, m module.Version) error {
	path, err := escape(m.Path, m.Version, ".info")
	if err != nil {
		return err
	}

	info, err := s.get(ctx, request{kind: "recheck", path: prefix + path, limit: artifact.Info.Limit()})
	if err != nil {
		return err
	}
	_, err = artifact.CanonicalInfo(info, m)
	return err
}
