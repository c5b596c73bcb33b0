package importer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
)

// These limits bound the memory that batched requests can use.
const (
	maxBatchRequests = 256 // maximum number of requests in one batch
	maxBatchBytes    = 4 << 20
	maxBatches       = 4 // maximum number of upload batches that a node holds in memory
)

func replyOf(err error) (r api.BatchReply) {
	if err != nil {
		r.Class, r.Error = artifact.ErrorClass(err)
	}
	return r
}

// States is the batch form of [Server.State].
func (s *Server) States(r api.Request, _ api.Stream) ([]api.BatchReply, error) {
	var replies []api.BatchReply
	err := readBatch(r.Request, func(q url.Values, _ *bytes.Buffer) error {
		state, err := s.state(r.Context(), moduleOf(q))
		answer := replyOf(err)
		answer.Body, err = json.Marshal(state)
		replies = append(replies, answer)
		return err
	})
	return replies, err
}

// ImportBatch is the batch form of [Server.Import].
func (s *Server) ImportBatch(r api.Request, _ api.Stream) ([]api.BatchReply, error) {
	// If too many batches are running, fail instead of waiting. Leaving the body unread would block
	// other requests on the same connection.
	if !s.batches.TryAcquire() {
		return nil, fmt.Errorf("%d batches are already running; send it again: %w", maxBatches, artifact.ErrUnavailable)
	}
	defer s.batches.Release()

	var uploads []fetch.Upload
	err := readBatch(r.Request, func(q url.Values, rest *bytes.Buffer) error {
		u, err := s.readUpload(r.Context(), q, rest)
		switch {
		case err != nil:
			return err
		case u.ZipSize > int64(rest.Len()):
			return errors.New("its zip is truncated")
		case u.Zip != nil:
			u.Zip = bytes.NewReader(rest.Next(int(u.ZipSize)))
		}
		uploads = append(uploads, u)
		return nil
	})
	if err != nil {
		return nil, err
	}

	jobs, _ := strconv.Atoi(r.URL.Query().Get("jobs")) // a missing or invalid value means one job
	replies := make([]api.BatchReply, len(uploads))
	for i, err := range s.mirror.ImportBatch(r.Context(), uploads, jobs) {
		replies[i] = replyOf(err)
	}
	return replies, nil
}

// readBatch calls handle for each request in the batch r. A request consists of a query string on
// one line, followed by a body. The handle function must consume that body from rest, so that the
// next request can be read.
func readBatch(r *http.Request, handle func(q url.Values, rest *bytes.Buffer) error) error {
	if r.ContentLength < 0 || r.ContentLength > maxBatchBytes {
		return artifact.BadRequest("a batch needs a Content-Length of at most %d bytes", maxBatchBytes)
	}
	body := make([]byte, r.ContentLength)
	if _, err := io.ReadFull(r.Body, body); err != nil {
		return fmt.Errorf("receive the batch: %v: %w", err, artifact.ErrUnavailable)
	}

	rest := bytes.NewBuffer(body)
	for n := 1; rest.Len() > 0; n++ {
		if n > maxBatchRequests {
			return artifact.BadRequest("a batch has at most %d versions", maxBatchRequests)
		}

		query, err := readQuery(rest)
		if err == nil {
			err = handle(query, rest)
		}
		if err != nil {
			return artifact.BadRequest("version %d of the batch: %v", n, err)
		}
	}
	return nil
}

// readQuery reads the line that begins each request in a batch, and parses it as a query string.
func readQuery(body *bytes.Buffer) (url.Values, error) {
	line, err := body.ReadString('\n')
	if err != nil {
		return nil, err
	}
	return url.ParseQuery(strings.TrimSuffix(line, "\n"))
}
