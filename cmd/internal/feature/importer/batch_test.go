package importer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
)

func TestMalformedBatchIsRefused(t *testing.T) {
	for body, want := range map[string]string{
		strings.Repeat("module=m\n", maxBatchRequests+1): "at most 256 versions",
		strings.Repeat("x", maxBatchBytes+1):             "at most 4194304 bytes",
		"mod=1\nxzip=3\nxx":                              "version 2 of the batch: its zip is truncated",
		"mod=3\nxx":                                      "receive the .mod",
		"zip=-1\n":                                       "the .zip must have",
		"module=%\n":                                     "invalid URL escape",
		"module=m":                                       "EOF",
	} {
		r := httptest.NewRequest(http.MethodPost, api.ImportBatch.Path, strings.NewReader(body))
		_, err := NewServer(nil, nil).ImportBatch(api.Request{Request: r}, api.Stream{})
		if !errors.Is(err, artifact.ErrBadRequest) || !strings.Contains(err.Error(), want) {
			t.Errorf("ImportBatch(%.30q) = %v, want a bad request with %q", body, err, want)
		}
	}
}

func TestRequestsShareBoundedBatches(t *testing.T) {
	for size, want := range map[int]int32{0: 3, SmallVersion: 11} {
		synctest.Test(t, func(t *testing.T) {
			var sent atomic.Int32
			answer := make(chan struct{})
			b := &batcher{send: func(_ context.Context, body []byte) ([]byte, error) {
				sent.Add(1)
				<-answer
				return echoVersions(body, size)
			}}

			var wg sync.WaitGroup
			data := make([]byte, size)
			for i := range 300 {
				wg.Go(func() {
					id := strconv.Itoa(i)
					r := request{query: url.Values{"version": {id}}, size: int64(size)}
					r.body = func() io.Reader { return bytes.NewReader(data) }
					if got, ok := b.submit(t.Context(), r); !ok || string(got.Body) != id {
						t.Errorf("request %s: reply %s, %v", id, got.Body, ok)
					}
				})
			}

			synctest.Wait()
			if n := sent.Load(); n != maxSending {
				t.Errorf("%d batches are under way, want %d", n, maxSending)
			}
			close(answer)
			wg.Wait()
			if n := sent.Load(); n != want {
				t.Errorf("requests of %d bytes took %d batches, want %d", size, n, want)
			}
		})
	}
}

// echoVersions answers each request of a batch with its version. Each has a body of size bytes.
func echoVersions(body []byte, size int) ([]byte, error) {
	var replies []api.BatchReply
	r := httptest.NewRequest(http.MethodPost, api.ImportBatch.Path, bytes.NewReader(body))
	err := readBatch(r, func(q url.Values, rest *bytes.Buffer) error {
		rest.Next(size)
		replies = append(replies, api.BatchReply{Body: []byte(q.Get("version"))})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(replies)
}

func TestWhenRequestsGoAlone(t *testing.T) {
	for name, c := range map[string]struct {
		replies []api.BatchReply
		err     error
		final   bool
	}{
		"a refused version": {[]api.BatchReply{replyOf(artifact.ErrVerification)}, nil, true},
		"an election":       {[]api.BatchReply{replyOf(artifact.ErrNoQuorum)}, nil, false},
		"too few replies":   {[]api.BatchReply{}, nil, false},
		"no response":       {nil, errNoNode, false},
	} {
		sent := 0
		b := &batcher{send: func(context.Context, []byte) ([]byte, error) {
			sent++
			answer, err := json.Marshal(c.replies)
			return answer, cmp.Or(c.err, err)
		}}

		for range 2 {
			if _, ok := b.submit(t.Context(), request{}); ok != c.final {
				t.Errorf("%s: ok = %v", name, ok)
			}
		}
		if sent != 2 {
			t.Errorf("%s: %d batches, want one for each request", name, sent)
		}
	}
}

func TestNodeBoundsBatchesInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(nil, nil)
		send := func(body io.Reader) error {
			r := httptest.NewRequest(http.MethodPost, api.ImportBatch.Path, body)
			r.ContentLength = 1
			_, err := s.ImportBatch(api.Request{Request: r}, api.Stream{})
			return err
		}

		stalled, sender := io.Pipe()
		for range maxBatches {
			go func() { _ = send(stalled) }() // fails when the sender goes away
		}
		synctest.Wait()
		if err := send(strings.NewReader("x")); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("one batch too many: %v, want a temporary error", err)
		}

		sender.Close()
		synctest.Wait()
		if err := send(strings.NewReader("x")); !errors.Is(err, artifact.ErrBadRequest) {
			t.Errorf("a malformed batch after the others have ended: %v, want a bad request", err)
		}
	})
}
