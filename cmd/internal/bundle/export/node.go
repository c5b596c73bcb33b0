package export

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/replicate/peer"
)

// node is the client that the export command uses to call [Server].
type node struct{ conn *client.Conn }

const (
	// silence is the idle timeout for a response. It exceeds the node's own timeout for fetching a
	// zip.
	silence = 15 * time.Minute
	// longest is the overall timeout for one request, including reading its response.
	longest = 7 * 24 * time.Hour

	questionSize = 512 // maximum number of items per request
)

var errOldNode = errors.New("the node runs a version of modmirror without exports; upgrade it")

// do sends a request. The response may take days, as long as data keeps arriving. The request is
// not marked as bulk, because those time out after 30 idle seconds, and the node may need longer to
// fetch a toolchain.
func (n node) do(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	ctx, release := context.WithTimeout(ctx, longest)
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(silence, func() { cancel(fmt.Errorf("the node has sent nothing for %v", silence)) })
	end := func() { timer.Stop(); cancel(nil); release() }

	resp, err := n.conn.Send(ctx, peer.Request{Method: method, Path: "/v1/export" + path, Body: body})
	if err != nil {
		end()
		return nil, fmt.Errorf("the mirror does not answer: %w", err)
	}
	resp.Body = &watchedBody{resp.Body, timer, end}
	return resp, nil
}

// watchedBody is a response body that resets the idle timer on each read.
type watchedBody struct {
	io.ReadCloser
	timer *time.Timer
	end   func()
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.timer.Reset(silence)
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = brokeOff(err)
	}
	return n, err
}

// brokeOff returns a retryable error for a truncated response.
func brokeOff(err error) error {
	if retry.Of(err) != nil {
		return err
	}
	return retry.Mark(fmt.Errorf("the answer of the mirror broke off: %v", err))
}

func (b *watchedBody) Close() error {
	defer b.end()
	return b.ReadCloser.Close()
}

// stream returns the body of a successful answer. The caller closes it.
func (n node) stream(ctx context.Context, method, path string, body io.Reader) (io.ReadCloser, error) {
	resp, err := n.do(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}

	_, err = client.ReadAnswer(resp)
	if resp.StatusCode == http.StatusNotFound && path == "" {
		return nil, errOldNode
	}
	return nil, err
}

// call sends a request, and retries after a temporary fault.
func (n node) call(ctx context.Context, method, path string, body []byte) (b []byte, err error) {
	err = n.conn.Host.Do(ctx, path, func(ctx context.Context) error {
		b, err = n.callOnce(ctx, method, path, body)
		return err
	})
	return b, err
}

// ask is like call, but the request and response are JSON; see [client.Ask].
func (n node) ask(ctx context.Context, method, path string, request, response any) error {
	return n.conn.Host.Do(ctx, path, func(ctx context.Context) error {
		return client.Ask(ctx, n.callOnce, method, path, request, response)
	})
}

func (n node) callOnce(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	return n.exchange(ctx, method, path, bytes.NewReader(body))
}

// sign asks the node to sign a CONTENTS file, and returns the signature.
func (n node) sign(ctx context.Context, text *io.SectionReader) (signature []byte, err error) {
	err = n.conn.Host.Do(ctx, "/sign", func(ctx context.Context) error {
		signature, err = n.exchange(ctx, http.MethodPost, "/sign", io.NewSectionReader(text, 0, text.Size()))
		return err
	})
	return signature, err
}

func (n node) exchange(ctx context.Context, method, path string, body io.Reader) ([]byte, error) {
	r, err := n.stream(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, 32<<20))
}

func (n node) state(ctx context.Context) (st state, err error) {
	err = n.ask(ctx, http.MethodGet, "", nil, &st)
	return st, err
}

func filePath(path string) string { return "/file?path=" + url.QueryEscape(path) }

// get requests a GOPROXY path from the node on behalf of [warm.Plan].
func (n node) get(ctx context.Context, path string, _ http.Header) (*http.Response, error) {
	return n.do(ctx, http.MethodGet, filePath(path), nil)
}

// describe asks the node about each item in q.Wants, and calls f once with each answer. The calls
// are not concurrent.
func (n node) describe(ctx context.Context, q question, f func(index int, a answer) error) error {
	first := 0
	for wants := range slices.Chunk(q.Wants, questionSize) {
		d := &description{node: n, question: q, pending: map[int]*answer{}, deliver: f}
		for i := range wants {
			d.pending[first+i] = nil
		}
		if err := d.complete(ctx); err != nil {
			return err
		}
		first += len(wants)
	}
	return nil
}

// description tracks one batch of question.Wants across retries.
type description struct {
	node     node
	question question
	// The keys of pending are the indexes of the items without a final answer. The value is the
	// latest answer that reported an outage, or nil.
	pending map[int]*answer
	deliver func(index int, a answer) error
}

// errOutage means that the node's response was complete, but some versions are temporarily
// unavailable.
var errOutage = errors.New("it cannot get a version now")

// complete retries until every item has an answer. If an outage outlasts the retries, the answers
// that report it are delivered as final.
func (d *description) complete(ctx context.Context) error {
	var err error
	for err == nil && len(d.pending) > 0 {
		err = d.node.conn.Host.Do(ctx, "/versions", func(ctx context.Context) error {
			before := len(d.pending)
			err := d.askOnce(ctx)
			if retry.Of(err) != nil && !errors.Is(err, errOutage) && len(d.pending) < before {
				// This attempt made progress. Report success, so that the loop continues with a
				// fresh retry budget.
				return nil
			}
			return err
		})
	}
	if !errors.Is(err, errOutage) {
		return err
	}

	for i, a := range d.pending {
		// Host.Do gave up before this item was ever requested, so there is no answer to deliver.
		if a == nil {
			return err
		}
		if err := d.deliver(i, *a); err != nil {
			return err
		}
	}
	return nil
}

// askOnce requests the pending items and delivers their answers. An item whose answer reports an
// outage stays pending.
func (d *description) askOnce(ctx context.Context) error {
	indexes := slices.Sorted(maps.Keys(d.pending))
	q := d.question
	q.Wants = nil
	for _, i := range indexes {
		q.Wants = append(q.Wants, d.question.Wants[i])
	}

	body, err := json.Marshal(q)
	if err != nil {
		return err
	}
	r, err := d.node.stream(ctx, http.MethodPost, "/versions", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer r.Close()

	var outage error
	in := json.NewDecoder(r)
	for range indexes {
		var a answer
		if err := in.Decode(&a); err != nil {
			return brokeOff(err)
		}
		if a.Index < 0 || a.Index >= len(indexes) {
			return fmt.Errorf("the mirror answers for version %d of %d", a.Index, len(indexes))
		}

		i := indexes[a.Index]
		if err := a.mark(fmt.Errorf("%w: %s", errOutage, a.Reason)); retry.Of(err) != nil {
			d.pending[i] = &a
			outage = retry.Either(err, outage)
			continue
		}
		delete(d.pending, i)
		if err := d.deliver(i, a); err != nil {
			return err
		}
	}
	return outage
}

// mark makes err retryable if the answer reports an outage. A 500 or 502 that originates in the
// node itself is permanent.
func (a answer) mark(err error) error {
	if a.FaultAge == "" && a.Status < http.StatusServiceUnavailable {
		return err
	}
	return outlast.MarkStatus(err, a.Status, http.Header{retry.AgeHeader: {a.FaultAge}})
}
