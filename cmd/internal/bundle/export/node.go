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

// node is the command's end of the routes of [Server].
type node struct{ conn *client.Conn }

const (
	// silence is how long a node may send nothing. It is longer than its time limit for one zip.
	silence = 15 * time.Minute
	longest = 7 * 24 * time.Hour // the time limit for one answer

	questionSize = 512 // versions or lists in one request
)

var errOldNode = errors.New("the node runs a version of modmirror without exports; upgrade it")

// do sends a request. The answer may take days, as long as bytes arrive. It is no bulk request,
// because one of those fails after 30 silent seconds, and the fetch of a toolchain can take longer.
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

// watchedBody restarts the timer for a silent node at each read.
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

// brokeOff returns the error for an answer that has ended early.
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

// ask is call with JSON bodies; see [client.Ask].
func (n node) ask(ctx context.Context, method, path string, request, response any) error {
	return n.conn.Host.Do(ctx, path, func(ctx context.Context) error {
		return client.Ask(ctx, n.callOnce, method, path, request, response)
	})
}

func (n node) callOnce(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	return n.exchange(ctx, method, path, bytes.NewReader(body))
}

// sign returns the node's signature of a list of contents.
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

// get is the source of [warm.Plan].
func (n node) get(ctx context.Context, path string, _ http.Header) (*http.Response, error) {
	return n.do(ctx, http.MethodGet, filePath(path), nil)
}

// describe calls f once with the answer to each want, one at a time.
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

// description gets the answers to some wants of a question.
type description struct {
	node     node
	question question
	pending  map[int]*answer // by index of the want; its last answer if that was an outage, else nil
	deliver  func(index int, a answer) error
}

// errOutage means that the node has answered for all wants, but cannot get some of them now.
var errOutage = errors.New("it cannot get a version now")

// complete asks until no want is pending. If an outage lasts, its answers are the final ones.
func (d *description) complete(ctx context.Context) error {
	var err error
	for err == nil && len(d.pending) > 0 {
		err = d.node.conn.Host.Do(ctx, "/versions", func(ctx context.Context) error {
			before := len(d.pending)
			err := d.askOnce(ctx)
			if retry.Of(err) != nil && !errors.Is(err, errOutage) && len(d.pending) < before {
				return nil // some answers have arrived, so the time for retries starts again
			}
			return err
		})
	}
	if !errors.Is(err, errOutage) {
		return err
	}

	for i, a := range d.pending {
		if a == nil { // Host.Do has given up without sending this request
			return err
		}
		if err := d.deliver(i, *a); err != nil {
			return err
		}
	}
	return nil
}

// askOnce asks for the pending wants, and delivers all answers that are no outage.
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

// mark marks err for a retry if a reports an outage. A 500 or 502 of the node itself is permanent.
func (a answer) mark(err error) error {
	if a.FaultAge == "" && a.Status < http.StatusServiceUnavailable {
		return err
	}
	return outlast.MarkStatus(err, a.Status, http.Header{retry.AgeHeader: {a.FaultAge}})
}
