package cluster

import (
	"context"
	"fmt"
	"io"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// ErrNoFetcher means that this node has no upstream access, and no node with access answered.
var ErrNoFetcher = fmt.Errorf("this node has no upstream access (--no-upstream), and no other node can fetch for it now: %w",
	artifact.ErrUnavailable)

// NoUpstream is a stub upstream for a node without upstream access. Its errors result in a 503.
// This differs from --offline, where a node answers as if only the stored modules existed.
type NoUpstream struct{}

// Fetch returns [ErrNoFetcher].
func (NoUpstream) Fetch(context.Context, module.Version, artifact.Kind, *artifact.Resume,
	func(io.Reader, int64, string) error) error {
	return ErrNoFetcher
}

// Versions returns [ErrNoFetcher].
func (NoUpstream) Versions(context.Context, string) ([]byte, error) { return nil, ErrNoFetcher }

// Latest returns [ErrNoFetcher].
func (NoUpstream) Latest(context.Context, string) ([]byte, error) { return nil, ErrNoFetcher }

// Query returns [ErrNoFetcher].
func (NoUpstream) Query(context.Context, string, string) ([]byte, error) { return nil, ErrNoFetcher }
