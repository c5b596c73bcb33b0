package raftadapter

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// longEnough bounds the wait for an event that must happen. A busy machine can stall for seconds.
const longEnough = time.Minute

// stuck returns a raft pipeline over TCP whose responses are not read, and a send that blocks on
// it.
func stuck(t *testing.T, stall time.Duration) (from *Transport, waits chan error) {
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
	from = wrapTransport(transport())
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
	from.Stop()
	_ = ended(t, waits)
	if _, err := from.AppendEntriesPipeline("other", from.LocalAddr()); !errors.Is(err, raft.ErrTransportShutdown) {
		t.Error(err)
	}
	if n := len(from.pipelines); n != 0 {
		t.Errorf("%d are open", n)
	}
}

func TestCommitOnArrival(t *testing.T) {
	const term, committed = 5, 9
	command := raft.Log{Type: raft.LogCommand, Term: term}
	inherited := raft.Log{Type: raft.LogCommand, Term: term - 1}
	membership := raft.Log{Type: raft.LogConfiguration, Term: term}

	for _, test := range []struct {
		name    string
		voters  string // L is the leader, and F the follower
		entries []raft.Log
		want    uint64
	}{
		{"three voters", "LFa", []raft.Log{command, command}, 11},
		{"two voters", "LF", []raft.Log{command}, 10},
		{"four voters", "LFab", []raft.Log{command}, committed},
		{"five voters", "LFabc", []raft.Log{command}, committed},
		{"the follower does not vote", "Lab", []raft.Log{command}, committed},
		{"the leader has lost its vote", "Fab", []raft.Log{command}, committed},
		{"no entries", "LFa", nil, committed},
		{"an entry of an earlier term", "LFa", []raft.Log{inherited}, committed},
		{"an earlier term and then this one", "LFa", []raft.Log{inherited, command}, 11},
		{"a change of membership comes last", "LFa", []raft.Log{command, membership}, 10},
	} {
		t.Run(test.name, func(t *testing.T) {
			var members []raft.Server
			for _, id := range strings.Split("LFabc", "") {
				s := raft.Server{ID: raft.ServerID(id), Suffrage: raft.Nonvoter}
				if strings.Contains(test.voters, id) {
					s.Suffrage = raft.Voter
				}
				members = append(members, s)
			}

			req := &raft.AppendEntriesRequest{Term: term, LeaderCommitIndex: committed}
			req.ID = []byte("L")
			for i, entry := range test.entries {
				entry.Index = uint64(committed + 1 + i)
				req.Entries = append(req.Entries, &entry)
			}

			if got := commitOnArrival(req, "F", members); got != test.want {
				t.Errorf("commitOnArrival = %d, want %d", got, test.want)
			}
		})
	}
}
