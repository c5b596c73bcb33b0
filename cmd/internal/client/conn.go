package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Conn is an open link to the nodes of one cluster.
type Conn struct {
	*peer.Link
	Node peer.Member   // the node that this connection was opened to
	Host *outlast.Host // retries requests for long-running commands; may be nil
}

// DialForLong is like Dial, but sets up retries for a long-running command, which must survive a
// node restart or a leader election.
func (c *Client) DialForLong(ctx context.Context, wait outlast.Config) (*Conn, error) {
	k, err := c.Dial(ctx)
	if err != nil {
		return nil, err
	}

	// No health probe is needed, because peer.Link already detects an unresponsive node.
	k.Host = wait.Host("the mirror at "+k.Node.Address, nil)
	k.Host.Reached()
	return k, nil
}

// Send sends q to the node that was dialed, without retries. A temporary error is a [retry.Fault].
func (k *Conn) Send(ctx context.Context, q peer.Request) (*http.Response, error) {
	q.Node, q.Addr = k.Node.ID, k.Node.Address
	resp, err := k.Do(ctx, q)
	if refusal, ok := errors.AsType[*peer.Refusal](err); ok && refusal.Permanent() {
		return nil, err
	}
	return resp, retry.MarkTransport(err)
}

// Call sends one request to the connected node.
func (k *Conn) Call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	resp, err := k.Send(ctx,
		peer.Request{Method: method, Path: path, Body: bytes.NewReader(body), Size: int64(len(body))})
	if err != nil {
		return nil, fmt.Errorf("the node at %s: %w", k.Node.Address, err)
	}
	return ReadAnswer(resp)
}

// ReadAnswer reads and closes the body of a node's response. Temporary errors are returned as a
// [retry.Fault].
func ReadAnswer(resp *http.Response) ([]byte, error) {
	b, answered, err := cluster.ReadAnswer(resp)
	switch {
	case err == nil:
		return b, nil
	case !answered && resp.StatusCode == http.StatusOK:
		// The request succeeded but the response body is incomplete, so it is worth retrying.
		return nil, retry.Mark(err)
	case !answered:
		return nil, outlast.MarkStatus(err, resp.StatusCode, resp.Header)
	case IsTemporary(err) && !errors.Is(err, artifact.ErrNoSpace):
		// The internal port uses the same HTTP status for all errors. This error is temporary, so
		// treat it as a 503 to have it retried.
		return nil, outlast.MarkStatus(err, http.StatusServiceUnavailable, resp.Header)
	}
	return nil, err
}

// IsTemporary reports whether a request that failed with err may succeed if it is retried.
func IsTemporary(err error) bool {
	return errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, artifact.ErrStale) ||
		errors.Is(err, context.DeadlineExceeded)
}
