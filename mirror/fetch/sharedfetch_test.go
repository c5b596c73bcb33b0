package fetch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// A client that joins an Acquire ends its rate limit, and causes no second fetch.
func TestAcquireIsHurried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.AcquireLimit = fetch.MinAcquireLimit })
		g.Add(rig.Hello + fetchtest.Noise(5<<19)) // its zip exceeds the limiter's burst of 1 MiB
		// With the record known, no slow lookup can start a probe for the zip.
		if err := g.Parts.Fetcher.Acquire(t.Context(), rig.HelloV, artifact.Mod); err != nil {
			t.Fatal(err)
		}
		acquired := make(chan error, 1)
		go func() { acquired <- g.Parts.Fetcher.Acquire(t.Context(), rig.HelloV, artifact.Zip) }()
		g.WantAsked(rig.ZipPath, 1)
		if len(acquired) > 0 {
			t.Fatal("the rate limit has not delayed Acquire")
		}

		begin := time.Now()
		g.Want(rig.ZipPath, 200, "")
		if took := time.Since(begin); took != 0 {
			t.Errorf("the client waited for %v, want no wait", took)
		}
		if err := <-acquired; err != nil {
			t.Error(err)
		}
		if n := g.Up.Count(rig.HelloPath + "v1.0.0.zip"); n != 1 {
			t.Errorf("the upstream was asked %d times", n)
		}
	})
}
