package export

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// node is the command's end of the routes of [Server].
type node struct{ conn *client.Conn }

const (
	// silence is how long a node may send nothing. It is longer than its time limit for one zip.
	silence = 15 * time.Minute
	longest = 7 * 24 * time.Hour // of one answer, such as all zips

	questionSize = 512 // wants
)

var errOldNode = errors.New("the node runs a version of modmirror without exports; upgrade it")

// do sends a request. The answer may take days, as long as bytes arrive. It is no bulk request,
// because one of those fails after 30 silent seconds, and the fetch of a toolchain can take longer.
func (n node) do(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	ctx, release := context.WithTimeout(ctx, longest)
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(silence, func() { cancel(fmt.Errorf("the node has sent nothing for %v", silence)) })
	end := func() { timer.Stop(); cancel(nil); release() }
	resp, err := n.conn.Do(ctx, peer.Request{Node: n.conn.Node.ID, Addr: n.conn.Node.Address, Method: method,
		Path: "/v1/export" + path, Body: bytes.NewReader(body)})
	if err != nil {
		end()
		return nil, fmt.Errorf("the mirror does not answer: %w", err)
	}
	resp.Body = &watchedBody{resp.Body, timer, end}
	return resp, nil
}

type watchedBody struct {
	io.ReadCloser
	timer *time.Timer
	end   func()
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.timer.Reset(silence)
	return b.ReadCloser.Read(p)
}

func (b *watchedBody) Close() error {
	defer b.end()
	return b.ReadCloser.Close()
}

// stream returns the body of a successful answer. The caller closes it.
func (n node) stream(ctx context.Context, method, path string, body []byte) (io.ReadCloser, error) {
	resp, err := n.do(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	if _, _, err = cluster.ReadAnswer(resp); resp.StatusCode == http.StatusNotFound && path == "" {
		return nil, errOldNode
	}
	return nil, err
}

// call is a [client.CallFunc].
func (n node) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	r, err := n.stream(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, 32<<20))
}

func (n node) state(ctx context.Context) (st state, err error) {
	err = client.Ask(ctx, n.call, http.MethodGet, "", nil, &st)
	return st, err
}

func filePath(path string) string { return "/file?path=" + url.QueryEscape(path) }

// get is the source of [warm.Plan].
func (n node) get(ctx context.Context, path string, _ http.Header) (*http.Response, error) {
	return n.do(ctx, http.MethodGet, filePath(path), nil)
}

// describe calls f with the answer to each want, one at a time.
func (n node) describe(ctx context.Context, q question, f func(index int, a answer) error) error {
	first := 0
	for q.Wants = range slices.Chunk(q.Wants, questionSize) {
		body, err := json.Marshal(q)
		if err != nil {
			return err
		}
		r, err := n.stream(ctx, http.MethodPost, "/versions", body)
		if err != nil {
			return err
		}
		err = readAnswers(r, len(q.Wants), func(a answer) error { return f(first+a.Index, a) })
		if r.Close(); err != nil {
			return err
		}
		first += len(q.Wants)
	}
	return nil
}

func readAnswers(r io.Reader, count int, f func(answer) error) error {
	in := json.NewDecoder(r)
	for range count {
		var a answer
		if err := in.Decode(&a); err != nil || a.Index < 0 || a.Index >= count {
			return fmt.Errorf("the answer of the mirror broke off: %v", err)
		}
		if err := f(a); err != nil {
			return err
		}
	}
	return nil
}

// zipStream is the answer of [Server.Zips].
type zipStream struct {
	*bufio.Reader
	io.Closer
}

func (n node) zips(ctx context.Context, versions []module.Version) (zipStream, error) {
	body, err := json.Marshal(versions)
	if err != nil {
		return zipStream{}, err
	}
	r, err := n.stream(ctx, http.MethodPost, "/zips", body)
	return zipStream{bufio.NewReaderSize(r, 64<<10), r}, err
}

// next returns the stream at the start of the next zip.
func (z zipStream) next() (io.Reader, error) {
	reason, err := z.ReadSlice('\n')
	if err != nil {
		return nil, fmt.Errorf("the answer of the mirror broke off: %w", err)
	}
	if reason = bytes.TrimSpace(reason); len(reason) > 0 {
		return nil, fmt.Errorf("the mirror no longer serves it: %s", artifact.PlainText(string(reason)))
	}
	return z, nil
}
