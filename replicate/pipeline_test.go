package replicate

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// stuck returns a raft pipeline over TCP whose responses are not read, and a send that blocks on
// it.
func stuck(t *testing.T, stall time.Duration) (from *netTransport, waits chan error) {
	transport := func() *raft.NetworkTransport {
		tr, err := raft.NewTCPTransport("localhost:0", nil, 1, 10*time.Second, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { tr.Close() })
		return tr
	}
	to := transport()
	go func() {
		for rpc := range to.Consumer() {
			rpc.Respond(&raft.AppendEntriesResponse{Success: false}, nil)
		}
	}()
	from = newNetTransport(transport())
	from.sendTimeout = stall
	p, err := from.AppendEntriesPipeline("other", to.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	waits = make(chan error, 1)
	go func() {
		for {
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{}, new(raft.AppendEntriesResponse)); err != nil {
				waits <- err
				return
			}
		}
	}()
	return from, waits
}

// ended returns the error of a blocked send.
func ended(t *testing.T, waits chan error) error {
	t.Helper()
	select {
	case err := <-waits:
		return err
	case <-time.After(longEnough):
		t.Fatal("it waits for ever")
		return nil
	}
}

// A send does not block permanently if the pipeline's responses are not read.
func TestPipelineStalls(t *testing.T) {
	t.Parallel()
	_, waits := stuck(t, 50*time.Millisecond)
	if err := ended(t, waits); !errors.Is(err, raft.ErrPipelineShutdown) {
		t.Error(err)
	}
}

// Ending the transport closes its pipelines, also those that are opened at the same time.
func TestPipelinesEnd(t *testing.T) {
	t.Parallel()
	from, waits := stuck(t, time.Hour)
	select {
	case err := <-waits:
		t.Fatalf("it does not wait: %v", err)
	case <-time.After(50 * time.Millisecond): // gives the send time to block; it must end either way
	}
	from.stop()
	_ = ended(t, waits)
	if _, err := from.AppendEntriesPipeline("other", from.LocalAddr()); !errors.Is(err, raft.ErrTransportShutdown) {
		t.Error(err)
	}
	if n := len(from.pipelines); n != 0 {
		t.Errorf("%d are open", n)
	}
}
