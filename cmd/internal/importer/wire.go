package importer

import (
	"bytes"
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

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/fetch"
	"modmirror/mirror/store/gate"
	"modmirror/replicate/peer"
)

const (
	importPath  = "/v1/import"
	preparePath = "/v1/import/prepare"
)

// Server has the handlers of an import on the internal port.
type Server struct {
	mirror *fetch.Importer
	large  *fairshare.Large
	prove  Prover
}

// Prover returns the proven record in the answer of a checksum database to a lookup of mv.
type Prover func(ctx context.Context, database string, mv module.Version, lookup []byte) (artifact.Record, error)

// MaxLookup bounds the answer to a lookup, in bytes.
const MaxLookup = artifact.MaxRecord + artifact.MaxTreeHead + 32

// NewServer returns a Server that imports into m.
func NewServer(m *fetch.Importer, prove Prover) *Server {
	return &Server{m, fairshare.NewLarge(1), prove}
}

// State returns the [State] of a version.
func (s *Server) State(r api.Request) (any, error) {
	man, err := s.mirror.Stored(r.Context(), moduleOf(r.Request))
	has := func(k artifact.Kind) bool { return !man.Ref(k).IsZero() && !s.mirror.Lacks(r.Context(), man, k) }
	return State{Private: s.mirror.IsPrivate(man.Module.Path), Info: !man.Info.IsZero(), Mod: has(artifact.Mod),
		Zip: has(artifact.Zip), ModSum: man.ModSum, ZipSum: man.ZipSum}, err
}

// Prepare looks up the record of a version.
func (s *Server) Prepare(r api.Request) (any, error) {
	return []byte{}, s.mirror.Prepare(r.Context(), moduleOf(r.Request))
}

// Import receives the files of a version.
func (s *Server) Import(r api.Request) (any, error) {
	task, end := s.large.Task(r.Context())
	defer end()
	lookup, err := readLookup(r.Request)
	if err != nil {
		return nil, err
	}
	o, err := readOffer(r.WithContext(task))
	if err != nil {
		return nil, err
	}
	if o.ZipSum != "" {
		return []byte{}, s.mirror.ImportGoMod(r.Context(), o)
	}
	if lookup == nil {
		return []byte{}, s.mirror.Import(r.Context(), o)
	}
	return []byte{}, s.mirror.ImportProven(r.Context(), o, func(ctx context.Context) (artifact.Record, error) {
		return s.prove(ctx, r.URL.Query().Get("database"), o.Module, lookup)
	})
}

// readLookup returns the answer to a lookup at the start of the body, or nil if there is none.
func readLookup(r *http.Request) ([]byte, error) {
	text := r.URL.Query().Get("record")
	if text == "" {
		return nil, nil
	}
	size, err := strconv.Atoi(text)
	if err != nil || size < 0 || size > MaxLookup {
		return nil, fmt.Errorf("the record must have 0 to %d bytes: %w", MaxLookup, artifact.ErrRefused)
	}
	lookup := make([]byte, size)
	if _, err := io.ReadFull(r.Body, lookup); err != nil {
		return nil, fmt.Errorf("receive the record: %v: %w", err, artifact.ErrUnavailable)
	}
	return lookup, nil
}

func moduleOf(r *http.Request) module.Version {
	q := r.URL.Query()
	return module.Version{Path: q.Get("module"), Version: q.Get("version")}
}

// readOffer reads the body of r up to the zip.
func readOffer(r *http.Request) (gate.Offer, error) {
	o, q := gate.Offer{Module: moduleOf(r)}, r.URL.Query()
	o.ZipSum = q.Get("zipsum")
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if !q.Has(k.String()) {
			continue
		}
		size, err := strconv.ParseInt(q.Get(k.String()), 10, 64)
		if err != nil || size < 0 || size > k.Limit() {
			return o, fmt.Errorf("the .%s must have 0 to %d bytes: %w", k, k.Limit(), artifact.ErrRefused)
		}
		if k != artifact.Zip {
			if err := fairshare.Reserve(r.Context(), size); err != nil {
				return o, err
			}
		}
		switch k {
		case artifact.Info:
			o.Info = make([]byte, size)
			_, err = io.ReadFull(r.Body, o.Info)
		case artifact.Mod:
			o.Mod = make([]byte, size)
			_, err = io.ReadFull(r.Body, o.Mod)
		case artifact.Zip:
			o.Zip, o.ZipSize = r.Body, size
		}
		if err != nil {
			return o, fmt.Errorf("receive the .%s: %v: %w", k, err, artifact.ErrUnavailable)
		}
	}
	return o, nil
}

// Remote is a node that is reached at its internal port. It implements [Target].
type Remote struct{ Conn *client.Conn }

// errOldNode ends an import.
var errOldNode = errors.New("the node runs a version of modmirror without imports; upgrade it")

// callTimeout is longer than the default time limit of a node for one zip.
const callTimeout = 15 * time.Minute

// State implements [Target].
func (n Remote) State(ctx context.Context, mv module.Version) (s State, err error) {
	b, err := n.call(ctx, http.MethodGet, importPath, queryOf(mv), nil)
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	return s, err
}

// Prepare implements [Target].
func (n Remote) Prepare(ctx context.Context, mv module.Version) error {
	_, err := n.call(ctx, http.MethodPost, preparePath, queryOf(mv), nil)
	return err
}

// Import implements [Target].
func (n Remote) Import(ctx context.Context, o gate.Offer) error {
	return n.ImportProven(ctx, o, "", nil)
}

// ImportProven is Import with the answer of a checksum database to the version's lookup. The zip
// must be an [io.ReaderAt], so that it can be sent again.
func (n Remote) ImportProven(ctx context.Context, o gate.Offer, database string, lookup []byte) error {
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

	_, err := n.call(ctx, http.MethodPost, importPath, q, func() io.Reader {
		body := []io.Reader{bytes.NewReader(lookup), bytes.NewReader(o.Info), bytes.NewReader(o.Mod)}
		if o.Zip != nil {
			body = append(body, io.NewSectionReader(o.Zip.(io.ReaderAt), 0, o.ZipSize))
		}
		return io.MultiReader(body...)
	})
	return err
}

func queryOf(mv module.Version) url.Values {
	return url.Values{"module": {mv.Path}, "version": {mv.Version}}
}

// call sends a request until a passing fault is over. body may be nil.
func (n Remote) call(ctx context.Context, method, path string, q url.Values, body func() io.Reader) (b []byte, err error) {
	r := peer.Request{Method: method, Path: path + "?" + q.Encode()}
	err = n.Conn.Host.Do(ctx, r.Path, func(ctx context.Context) error {
		if body != nil {
			r.Body = body()
		}
		b, err = n.callOnce(ctx, r)
		return err
	})
	return b, err
}

func (n Remote) callOnce(ctx context.Context, r peer.Request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	resp, err := n.Conn.Send(ctx, r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w: %w", errNoNode, err, artifact.ErrUnavailable)
	}

	b, err := client.ReadAnswer(resp)
	if resp.StatusCode == http.StatusNotFound {
		return nil, errOldNode
	}
	return b, err
}
