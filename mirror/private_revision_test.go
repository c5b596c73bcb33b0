package mirror_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
)

// resolving counts how often a version is opened. A git source would resolve its tag each time.
type resolving struct {
	fetch.Upstream
	resolved atomic.Int32
}

func (s *resolving) Open(m module.Version) artifact.Revision {
	s.resolved.Add(1)
	return s.Upstream.Open(m)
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
