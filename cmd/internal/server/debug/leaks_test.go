package debug

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"testing"

	"modmirror/cmd/internal/api"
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
