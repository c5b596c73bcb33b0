package importer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/store/gate"
	"modmirror/replicate/peer"
)

// Remote implements [Target] by sending requests to a node's internal port.
type Remote struct {
	conn            *client.Conn
	states, imports *batcher
}

// NewRemote returns a Remote. The jobs argument sets how many versions of a batch the node verifies
// concurrently.
func NewRemote(conn *client.Conn, jobs int) *Remote {
	n := &Remote{conn: conn}
	n.states = n.newBatcher(statesPath)
	n.imports = n.newBatcher(batchPath + "?jobs=" + strconv.Itoa(jobs))
	return n
}

func (n *Remote) newBatcher(path string) *batcher {
	return &batcher{send: func(ctx context.Context, body []byte) ([]byte, error) {
		r := peer.Request{Method: http.MethodPost, Path: path, Body: bytes.NewReader(body), Size: int64(len(body))}
		return n.callOnce(ctx, r)
	}}
}

// request describes a call to the node's import API for a single module version.
type request struct {
	method, path string
	query        url.Values
	// body returns a fresh reader for each attempt. It is nil if the request has no body.
	body    func() io.Reader
	size    int64    // length of the body in bytes
	batcher *batcher // nil if the request must not be batched
}

// errOldNode means that the node's release lacks the requested endpoint. Unless only batching is
// unsupported, it aborts the whole import.
var errOldNode = errors.New("the node runs a version of modmirror without imports; upgrade it")

// callTimeout is the timeout for one request to the node. It is longer than the node's own default
// timeout for a zip.
const callTimeout = 15 * time.Minute

// State implements [Target].
func (n *Remote) State(ctx context.Context, mv module.Version) (s State, err error) {
	b, err := n.call(ctx, request{method: http.MethodGet, path: importPath, query: queryOf(mv), batcher: n.states})
	if err == nil {
		err = json.Unmarshal(b, &s)
	}

	// Waiting for a batch releases the caller's slot in the semaphore that enforces Config.Jobs.
	// Reacquire it, because the caller goes on to read from the source.
	return s, cmp.Or(fairshare.Held(ctx).Take(ctx), err)
}

// Prepare implements [Target].
func (n *Remote) Prepare(ctx context.Context, mv module.Version) error {
	_, err := n.call(ctx, request{method: http.MethodPost, path: preparePath, query: queryOf(mv)})
	return err
}

// Import implements [Target].
func (n *Remote) Import(ctx context.Context, o gate.Offer) error {
	return n.ImportProven(ctx, o, "", nil)
}

// ImportProven is like Import, but also sends the checksum database's lookup response for the
// version. The zip must be an [io.ReaderAt], so that the upload can be retried.
func (n *Remote) ImportProven(ctx context.Context, o gate.Offer, database string, lookup []byte) error {
	q := queryOf(o.Module)
	if database != "" {
		q.Set("database", database)
		q.Set("record", strconv.Itoa(len(lookup)))
	}
	if o.ZipSum != "" {
		q.Set("zipsum", o.ZipSum)
	}
	if o.Info != nil {
		q.Set("info", strconv.Itoa(len(o.Info)))
	}
	if o.Mod != nil {
		q.Set("mod", strconv.Itoa(len(o.Mod)))
	}
	if o.Zip != nil {
		q.Set("zip", strconv.FormatInt(o.ZipSize, 10))
	}

	r := request{method: http.MethodPost, path: importPath, query: q, size: int64(len(lookup)) + sizeOf(o)}
	if sizeOf(o) <= SmallVersion {
		r.batcher = n.imports
	}
	r.body = func() io.Reader {
		body := []io.Reader{bytes.NewReader(lookup), bytes.NewReader(o.Info), bytes.NewReader(o.Mod)}
		if o.Zip != nil {
			body = append(body, io.NewSectionReader(o.Zip.(io.ReaderAt), 0, o.ZipSize))
		}
		return io.MultiReader(body...)
	}

	_, err := n.call(ctx, r)
	return err
}

func sizeOf(o gate.Offer) int64 { return int64(len(o.Info)+len(o.Mod)) + o.ZipSize }

func queryOf(mv module.Version) url.Values {
	return url.Values{"module": {mv.Path}, "version": {mv.Version}}
}

// call sends a request to the node, as part of a batch if possible. It retries after temporary
// errors.
func (n *Remote) call(ctx context.Context, q request) (b []byte, err error) {
	if q.batcher != nil {
		if answer, ok := q.batcher.ask(ctx, q); ok {
			return answer.Body, answer.err()
		}
	}

	if err := fairshare.Held(ctx).Take(ctx); err != nil {
		return nil, err
	}

	r := peer.Request{Method: q.method, Path: q.path + "?" + q.query.Encode()}
	err = n.conn.Host.Do(ctx, r.Path, func(ctx context.Context) error {
		if q.body != nil {
			r.Body = q.body()
		}
		b, err = n.callOnce(ctx, r)
		return err
	})
	return b, err
}

func (n *Remote) callOnce(ctx context.Context, r peer.Request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	resp, err := n.conn.Send(ctx, r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w: %w", errNoNode, err, artifact.ErrUnavailable)
	}

	b, err := client.ReadAnswer(resp)
	if resp.StatusCode == http.StatusNotFound {
		return nil, errOldNode
	}
	return b, err
}
