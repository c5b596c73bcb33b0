package cluster

import (
	"context"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// ErrNoFetcher means that this node has no upstream access, and no node with access answered.
var ErrNoFetcher = fmt.Errorf("this node has no upstream access (--no-upstream), and no other node can fetch for it now: %w",
	artifact.ErrUnavailable)

// NoUpstream is a stub upstream for a node without upstream access. Its errors result in a 503.
// This differs from --offline, where a node answers as if only the stored modules existed.
type NoUpstream struct{}

// Open returns a revision whose fetches fail with [ErrNoFetcher].
func (NoUpstream) Open(module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(context.Context, artifact.Kind, *artifact.Resume, artifact.AcceptFunc) error {
		return ErrNoFetcher
	})
}

// Ask returns [ErrNoFetcher].
func (NoUpstream) Ask(context.Context, artifact.Question) (artifact.Reply, error) {
	return artifact.Reply{}, ErrNoFetcher
}
