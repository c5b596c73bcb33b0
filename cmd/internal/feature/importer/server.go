package importer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"strconv"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
	"modmirror/mirror/store/gate"
)

// Server handles the import requests that arrive on a node's internal port.
type Server struct {
	mirror  *fetch.Importer
	large   *fairshare.Large // limits how many uploads hold a large .info or go.mod in memory
	prove   Prover
	batches task.Semaphore // limits the number of batches held in memory
}

// Prover verifies a checksum database's lookup response for mv, and returns the record in it.
type Prover func(ctx context.Context, database string, mv module.Version, lookup []byte) (artifact.Record, error)

// MaxLookup is the maximum size in bytes of a checksum database's lookup response.
const MaxLookup = artifact.MaxRecord + artifact.MaxTreeHead + 32

// NewServer returns a Server that imports into m.
func NewServer(m *fetch.Importer, prove Prover) *Server {
	return &Server{
		mirror:  m,
		large:   fairshare.NewLarge(1),
		prove:   prove,
		batches: make(task.Semaphore, maxBatches),
	}
}

// State returns the [api.ImportState] of the requested version: which of its files the mirror
// already stores, and their hashes.
func (s *Server) State(r api.Request, q api.VersionQuery) (api.ImportState, error) {
	return s.state(r.Context(), module.Version(q))
}

func (s *Server) state(ctx context.Context, mv module.Version) (api.ImportState, error) {
	man, err := s.mirror.Stored(ctx, mv)
	has := func(k artifact.Kind) bool { return !man.Ref(k).IsZero() && !s.mirror.Lacks(ctx, man, k) }
	state := api.ImportState{
		Private: s.mirror.IsServed(man.Module.Path),
		Info:    !man.Info.IsZero(),
		Mod:     has(artifact.Mod),
		Zip:     has(artifact.Zip),
		ModSum:  man.ModSum,
		ZipSum:  man.ZipSum,
	}
	if err != nil {
		return state, err
	}

	if !state.Private {
		if err := s.mirror.CheckPublic(ctx, man); IsRefused(err) {
			state.Refusal = err.Error()
		}
	}
	return state, nil
}

// Prepare looks up a version in the checksum database before its files are uploaded.
func (s *Server) Prepare(r api.Request, q api.VersionQuery) (api.None, error) {
	return api.None{}, s.mirror.Prepare(r.Context(), module.Version(q))
}

// Import receives the files of a version.
func (s *Server) Import(r api.Request, _ api.Stream) (api.None, error) {
	ctx, end := s.large.Task(r.Context())
	defer end()

	u, err := s.readUpload(ctx, r.URL.Query(), r.Body)
	if err != nil {
		return api.None{}, err
	}
	return api.None{}, s.mirror.ImportOne(r.Context(), u)
}

// readUpload reads the upload that q describes. It leaves the zip unread in body.
func (s *Server) readUpload(ctx context.Context, q url.Values, body io.Reader) (u fetch.Upload, _ error) {
	lookup, err := readLookup(q, body)
	if err != nil {
		return u, err
	}
	if lookup != nil {
		u.Prove = func(ctx context.Context) (artifact.Record, error) {
			return s.prove(ctx, q.Get("database"), moduleOf(q), lookup)
		}
	}

	u.Offer, err = readOffer(ctx, q, body)
	return u, err
}

// readLookup reads the checksum database's lookup response from the start of an upload's body. It
// returns nil if the upload does not include one.
func readLookup(q url.Values, body io.Reader) ([]byte, error) {
	text := q.Get("record")
	if text == "" {
		return nil, nil
	}

	size, err := strconv.Atoi(text)
	if err != nil || size < 0 || size > MaxLookup {
		return nil, fmt.Errorf("the record must have 0 to %d bytes: %w", MaxLookup, artifact.ErrVerification)
	}

	lookup := make([]byte, size)
	if _, err := io.ReadFull(body, lookup); err != nil {
		return nil, fmt.Errorf("receive the record: %v: %w", err, artifact.ErrUnavailable)
	}
	return lookup, nil
}

func moduleOf(q url.Values) module.Version {
	return module.Version{Path: q.Get("module"), Version: q.Get("version")}
}

// readOffer reads the uploaded .info and go.mod files from body. The zip follows them, and is left
// for the caller to read through the offer's Zip field.
func readOffer(ctx context.Context, query url.Values, body io.Reader) (gate.Offer, error) {
	offer := gate.Offer{Module: moduleOf(query), ZipSum: query.Get("zipsum")}
	if text := query.Get("provenance"); text != "" {
		if err := json.Unmarshal([]byte(text), &offer.Provenance); err != nil {
			return offer, artifact.BadRequest("provenance: %v", err)
		}
	}

	for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if !query.Has(kind.String()) {
			continue
		}

		size, err := strconv.ParseInt(query.Get(kind.String()), 10, 64)
		if err != nil || size < 0 || size > kind.Limit() {
			return offer, fmt.Errorf("the .%s must have 0 to %d bytes: %w",
				kind, kind.Limit(), artifact.ErrVerification)
		}
		if kind != artifact.Zip {
			if err := fairshare.Reserve(ctx, size); err != nil {
				return offer, err
			}
		}

		switch kind {
		case artifact.Info:
			offer.Info = make([]byte, size)
			_, err = io.ReadFull(body, offer.Info)
		case artifact.Mod:
			offer.Mod = make([]byte, size)
			_, err = io.ReadFull(body, offer.Mod)
		case artifact.Zip:
			offer.Zip, offer.ZipSize = body, size
		}
		if err != nil {
			return offer, fmt.Errorf("receive the .%s: %v: %w", kind, err, artifact.ErrUnavailable)
		}
	}
	return offer, nil
}
