package mirror_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
)

// resolving is a source that resolves a version before each fetch, as git repositories do.
type resolving struct {
	fetch.Upstream
	resolved atomic.Int32
}

func (s *resolving) Fetch(ctx context.Context, m module.Version, k artifact.Kind, _ *artifact.Resume,
	accept func(io.Reader, int64, string) error) error {
	if _, err := artifact.Pinned(ctx, func() (int32, error) { return s.resolved.Add(1), nil }); err != nil {
		return err
	}
	return s.Upstream.Fetch(ctx, m, k, nil, accept)
}

// The info, go.mod and zip of a new private version come from one revision of the source.
func TestPrivateIsResolvedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &resolving{}
		g := rig.NewPrivateRig(t, func(c *rig.Setup) { source.Upstream, c.Upstream = c.Upstream, source })
		for _, k := range rig.Kinds {
			g.Want(rig.SecretPath+"v1.0.0."+k.String(), 200, "")
		}
		if n := source.resolved.Load(); n != 1 {
			t.Errorf("the version was resolved %d times", n)
		}
	})
}
