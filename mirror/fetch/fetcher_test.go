package fetch_test

import (
	"errors"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
)

// Acquire fetches and publishes each artifact once. A refusal keeps its error class.
func TestAcquire(t *testing.T) {
	g := fetchtest.NewNode(t, func(c *fetchtest.Config) { c.Private = private.Refused("corp.example") })
	helloV := g.Add("example.com/hello@v1.0.0")
	ctx := t.Context()

	for range 2 {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			if err := g.Fetcher.Acquire(ctx, helloV, k); err != nil {
				t.Errorf("%s: %v", k, err)
			}
			if n := g.Upstream.Count("/example.com/hello/@v/v1.0.0." + k.String()); n != 1 {
				t.Errorf("%s: the upstream was asked %d times", k, n)
			}
		}
	}
	if man, err := g.Index.Manifest(ctx, helloV); err != nil || man.Info.IsZero() || man.Mod.IsZero() || man.Zip.IsZero() {
		t.Errorf("published: %+v, %v", man, err)
	}

	bad := g.Add("example.com/bad@v1.0.0")
	g.Upstream.Tamper(bad, artifact.Zip, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	for name, tt := range map[string]struct {
		mv   module.Version
		want error
	}{
		"tampered":  {bad, artifact.ErrVerification},
		"private":   {module.Version{Path: "corp.example/x", Version: "v1.0.0"}, artifact.ErrPolicy},
		"no module": {module.Version{Path: "127.0.0.1/x", Version: "v1.0.0"}, artifact.ErrBadRequest},
	} {
		if err := g.Fetcher.Acquire(ctx, tt.mv, artifact.Zip); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", name, err, tt.want)
		}
	}
}

// The rate limit applies to the download.
func TestAcquireIsPaced(t *testing.T) {
	const limit, burst = 1 << 20, 1 << 20
	g := fetchtest.NewNode(t, func(c *fetchtest.Config) { c.AcquireLimit = limit })
	helloV := g.Add("example.com/hello@v1.0.0", fetchtest.Noise(3<<20))
	want := time.Duration(len(g.Upstream.Artifact(helloV, artifact.Zip))-burst) * time.Second / limit

	begin := time.Now()
	if err := g.Fetcher.Acquire(t.Context(), helloV, artifact.Zip); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begin); want <= 0 || took < want {
		t.Errorf("the download took %v, want %v", took, want)
	}

	for limit, want := range map[int64]int{0: 16, fetch.MinAcquireLimit: 1, 4 * fetch.MinAcquireLimit: 4, 1 << 30: 16} {
		g := fetchtest.NewNode(t, func(c *fetchtest.Config) { c.AcquireLimit = limit })
		if got := g.Fetcher.ZipConcurrency(16); got != want {
			t.Errorf("at %d bytes a second %d zips, want %d", limit, got, want)
		}
	}
}
