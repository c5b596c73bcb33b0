package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/bulk"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/store"
)

// serverWith returns a server that stores the given blobs. busy says whether it is serving clients.
func serverWith(t *testing.T, busy bool, texts ...string) *Server {
	t.Helper()
	blobs, err := store.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { blobs.Close() })

	for _, text := range texts {
		draft, err := blobs.Create(artifact.MaxZip)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := draft.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		if _, err := draft.Commit(); err != nil {
			t.Fatal(err)
		}
	}

	puller := NewPuller(Config{Store: blobs, Flights: flight.NewGroup(flight.Limits{})})
	return NewServer(puller, nil, func() bool { return busy })
}

func refsOf(texts ...string) (refs []artifact.Ref) {
	for _, text := range texts {
		refs = append(refs, artifact.RefOf([]byte(text)))
	}
	return refs
}

func TestBulkResponseHasOnePartForEachBlob(t *testing.T) {
	s := serverWith(t, false, "one", "another")
	refs := refsOf("one", "not here", "another")

	var got bytes.Buffer
	if err := s.GiveBulk(t.Context(), refs, &got); err != nil {
		t.Fatal(err)
	}

	want := slices.Concat(
		bulk.AppendPart(nil, refs[0]), []byte("one"),
		[]byte{bulk.Absent},
		bulk.AppendPart(nil, refs[2]), []byte("another"))
	if !bytes.Equal(got.Bytes(), want) {
		t.Errorf("response = %q, want %q", got.Bytes(), want)
	}
}

func TestBulkResponseYieldsToClients(t *testing.T) {
	s := serverWith(t, true, "one")

	begin := time.Now()
	err := s.GiveBulk(t.Context(), refsOf("one"), io.Discard)
	if took := time.Since(begin); err != nil || took < bulkYield {
		t.Errorf("GiveBulk = %v after %v, want nil after at least %v", err, took, bulkYield)
	}
}

func TestBulkResponsesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverWith(t, false, "one")
		for range maxBulkAnswers {
			s.bulkAnswers <- struct{}{}
		}

		if err := s.GiveBulk(t.Context(), refsOf("one"), io.Discard); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("GiveBulk beyond the limit = %v, want %v", err, artifact.ErrUnavailable)
		}

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := s.GiveBulk(ctx, refsOf("one"), io.Discard); !errors.Is(err, context.Canceled) {
			t.Errorf("GiveBulk for a peer that has left = %v, want %v", err, context.Canceled)
		}
	})
}
