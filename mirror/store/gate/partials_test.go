package gate

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest"
)

// newLargeZip returns a zip of hello whose first half is worth keeping, and its manifest.
func newLargeZip(t *testing.T) ([]byte, artifact.Manifest) {
	data := make([]byte, 8<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	mod := mirrortest.HonestMod(hello)
	zip := mirrortest.Zip(hello, map[string]string{"go.mod": string(mod), "data": string(data)})

	record := artifact.NewOwnRecord(hello, mirrortest.ZipSum(zip), artifact.ModSum(mod))
	record.Database = "sum.example.com"
	man, err := artifact.NewManifest(hello, record)
	if err != nil {
		t.Fatal(err)
	}
	return zip, man
}

func TestPullResumesWithoutRoomForASecondCopy(t *testing.T) {
	zip, man := newLargeZip(t)
	g, _ := new(world).open(t)
	admit := func(from, to int) error {
		part := Delivery{Body: bytes.NewReader(zip[from:to]), Resumes: true, Start: int64(from)}
		return g.Admit(t.Context(), man, artifact.Zip, artifact.RefOf(zip), part)
	}

	if err := admit(0, len(zip)/2); !errors.Is(err, artifact.ErrUnavailable) {
		t.Fatalf("the first half: %v, want ErrUnavailable", err)
	}

	g.config.CheckSpace = func(need int64) error {
		if need > 0 {
			return artifact.ErrNoSpace
		}
		return nil
	}
	if err := admit(len(zip)/2, len(zip)); err != nil {
		t.Errorf("the second half: %v", err)
	}
}

// pausedUpstream sends one response, and then waits for its next attempt until ctx is done.
type pausedUpstream struct {
	*world
	paused chan struct{}
}

func (u pausedUpstream) Open(mv module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, resume *artifact.Resume,
		accept artifact.AcceptFunc) error {
		err := u.world.Open(mv).Fetch(ctx, k, resume, accept)
		close(u.paused)
		<-ctx.Done()
		return retry.Mark(err)
	})
}

func TestTakeOverBetweenAttemptsKeepsTheBytes(t *testing.T) {
	zip, man := newLargeZip(t)
	man.Zip = artifact.RefOf(zip)
	w := &world{record: man.Record, body: zip[:len(zip)/2], size: man.Zip.Size}
	g, _ := w.open(t)
	upstream := pausedUpstream{w, make(chan struct{})}
	g.config.Upstream = upstream

	var fetch sync.WaitGroup
	defer fetch.Wait()
	fetch.Go(func() {
		_, _, err := g.Ingest(t.Context(), artifact.Manifest{Module: hello}, artifact.Zip, Options{})
		if !errors.As(err, new(*TakenOverError)) {
			t.Errorf("Ingest = %v, want a TakenOverError", err)
		}
	})

	<-upstream.paused
	g.TakeOver(t.Context(), man)
	if got, want := g.Kept(man.Zip), int64(len(w.body)); got != want {
		t.Errorf("%d bytes are kept, want %d", got, want)
	}
}
