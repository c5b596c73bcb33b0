package debug

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

func waitOnLostChannel() { <-make(chan struct{}) }

func waitUntilDone(ctx context.Context) { <-ctx.Done() }

func TestLeakProfileNamesOnlyLeakedGoroutines(t *testing.T) {
	t.Parallel()
	go waitUntilDone(t.Context())
	go waitOnLostChannel()

	var profile []byte
	poll.WaitFor(t, "the leaked goroutine in the profile", func() bool {
		packed, err := Node{}.Answer(api.Request{}, api.DebugQuery{Part: leaksFile})
		if err != nil {
			t.Fatal(err)
		}
		r, err := gzip.NewReader(bytes.NewReader(packed))
		if err != nil {
			t.Fatal(err)
		}
		if profile, err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
		return bytes.Contains(profile, []byte("waitOnLostChannel"))
	})

	if bytes.Contains(profile, []byte("waitUntilDone")) {
		t.Error("the profile has a goroutine that can still wake up")
	}
}

func TestNodeWithoutLeakProfileIsNoFailure(t *testing.T) {
	t.Parallel()
	a := Collect(t.Context(), 0, fakeNode(func(_ context.Context, path string) ([]byte, error) {
		if strings.HasSuffix(path, leaksFile) {
			return nil, artifact.BadRequest("this release has no such part")
		}
		return []byte("ok"), nil
	}))

	if len(a.Failed) > 0 || slices.Contains(a.Parts, leaksFile) {
		t.Errorf("got the parts %q and the failures %q, want neither to have %s", a.Parts, a.Failed, leaksFile)
	}
}
