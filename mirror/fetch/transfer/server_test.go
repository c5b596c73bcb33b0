package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/store"
)

// Bulk answers are bounded, and give way to clients.
func TestGiveBulk(t *testing.T) {
	blobs, err := store.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer blobs.Close()
	put := func(text string) artifact.Ref {
		d, err := blobs.Create(artifact.MaxZip)
		if err == nil {
			_, err = d.Write([]byte(text))
		}
		if err != nil {
			t.Fatal(err)
		}
		ref, err := d.Commit()
		if err != nil {
			t.Fatal(err)
		}
		return ref
	}
	refs := []artifact.Ref{put("one"), artifact.RefOf([]byte("not here")), put("another")}
	busy := false
	s := NewServer(NewPuller(Config{Store: blobs, Flights: flight.NewGroup(flight.Limits{})}), nil, func() bool { return busy })
	var b bytes.Buffer
	if err := s.GiveBulk(t.Context(), refs, &b); err != nil {
		t.Fatal(err)
	}
	if got := int64(b.Len()); got != 9+1+9+refs[0].Size+refs[2].Size {
		t.Errorf("%d bytes", got)
	}
	busy = true
	begin := time.Now()
	if err := s.GiveBulk(t.Context(), refs, io.Discard); err != nil || time.Since(begin) < bulkYield {
		t.Errorf("gives way for %v: %v", time.Since(begin), err)
	}
	for range maxBulkAnswers {
		s.bulkAnswers <- struct{}{}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.GiveBulk(ctx, refs, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("one answer too many: %v", err)
	}
}
