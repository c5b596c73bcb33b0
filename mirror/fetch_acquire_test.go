package mirror

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch"
)

// Acquire fetches and publishes each artifact once. A refusal keeps its error class.
func TestAcquire(t *testing.T) {
	g := newRig(t, func(c *setup) { c.Private = private.Refused("corp.example") })
	ctx := t.Context()
	for range 2 {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			if err := g.fetcher.Acquire(ctx, helloV, k); err != nil {
				t.Errorf("%s: %v", k, err)
			}
			if n := g.up.Count(helloPath + "v1.0.0." + k.String()); n != 1 {
				t.Errorf("%s: the upstream was asked %d times", k, n)
			}
		}
	}
	if man, err := g.index.Manifest(ctx, helloV); err != nil || man.Info.IsZero() || man.Mod.IsZero() || man.Zip.IsZero() {
		t.Errorf("published: %+v, %v", man, err)
	}
	bad := g.add("example.com/bad@v1.0.0\n-- go.mod --\nmodule example.com/bad\n")
	g.up.Tamper(bad, artifact.Zip, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	for name, tt := range map[string]struct {
		mv   module.Version
		want error
	}{
		"tampered":  {bad, artifact.ErrVerification},
		"private":   {module.Version{Path: "corp.example/x", Version: "v1.0.0"}, artifact.ErrPolicy},
		"no module": {module.Version{Path: "127.0.0.1/x", Version: "v1.0.0"}, artifact.ErrBadRequest},
	} {
		if err := g.fetcher.Acquire(ctx, tt.mv, artifact.Zip); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", name, err, tt.want)
		}
	}
}

// A client that joins an Acquire ends its rate limit, and causes no second fetch.
func TestAcquireIsHurried(t *testing.T) {
	g := newRig(t, func(c *setup) { c.AcquireLimit = fetch.MinAcquireLimit })
	g.add(hello + noiseOf(6<<20)) // its zip takes over 30s at that limit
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

// The rate limit applies to the download.
func TestAcquireIsPaced(t *testing.T) {
	const limit, burst = 1 << 20, 1 << 20
	g := newRig(t, func(c *setup) { c.AcquireLimit = limit })
	g.add(hello + noiseOf(3<<20))
	want := time.Duration(len(g.up.Artifact(helloV, artifact.Zip))-burst) * time.Second / limit
	begin := time.Now()
	if err := g.fetcher.Acquire(t.Context(), helloV, artifact.Zip); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begin); want <= 0 || took < want {
		t.Errorf("the download took %v, want %v", took, want)
	}
	for limit, want := range map[int64]int{0: 16, fetch.MinAcquireLimit: 1, 4 * fetch.MinAcquireLimit: 4, 1 << 30: 16} {
		g.start(func(c *setup) { c.AcquireLimit = limit })
		if got := g.fetcher.ZipConcurrency(16); got != want {
			t.Errorf("at %d bytes a second %d zips, want %d", limit, got, want)
		}
	}
}
