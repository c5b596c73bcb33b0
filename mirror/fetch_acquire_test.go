package mirror

import (
	"context"
	"net/http"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
)

// A client that joins an Acquire ends its rate limit, and causes no second fetch.
func TestAcquireIsHurried(t *testing.T) {
	g := newRig(t, func(c *setup) { c.AcquireLimit = fetch.MinAcquireLimit })
	g.add(hello + fetchtest.Noise(6<<20)) // its zip takes over 30s at that limit
	// With the record known, no slow lookup can start a probe for the zip.
	if err := g.fetcher.Acquire(t.Context(), helloV, artifact.Mod); err != nil {
		t.Fatal(err)
	}
	acquired := make(chan error, 1)
	go func() { acquired <- g.fetcher.Acquire(t.Context(), helloV, artifact.Zip) }()
	eventually(t, func() bool { return g.up.Count(helloPath+"v1.0.0.zip") == 1 })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	g.want(helloPath+"v1.0.0.zip", 200, "", func(r *http.Request) { *r = *r.WithContext(ctx) })
	if err := <-acquired; err != nil {
		t.Error(err)
	}
	if n := g.up.Count(helloPath + "v1.0.0.zip"); n != 1 {
		t.Errorf("the upstream was asked %d times", n)
	}
}
