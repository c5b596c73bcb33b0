package warm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/warm/modlist"
)

// failure is the reason why a build would not get one version.
type failure struct {
	status int // HTTP status; 0: the request did not fail
	text   string
}

func (f *failure) Error() string { return artifact.PlainText(f.text) }

const (
	requestTimeout = 10 * time.Minute
	retryPause     = time.Second
)

// How many bytes of an answer are read.
const (
	firstByte   = 1        // makes the mirror store the file; the ledger counts no download
	smallAnswer = 64 << 10 // enough for an info, a proof and nearly every go.mod
)

// fetch makes the mirror store the files of a version, and compares their sums.
func (r *run) fetch(ctx context.Context, mv module.Version, it *item) error {
	if it.onlyInfo {
		return r.fetchListed(ctx, mv)
	}
	kinds := []artifact.Kind{artifact.Mod}
	if it.zip {
		kinds = []artifact.Kind{artifact.Zip, artifact.Mod, artifact.Info}
	}
	if err := r.noteIfMissing(ctx, mv, kinds[0], it); err != nil {
		return err
	}
	for _, k := range kinds {
		if _, err := r.get(ctx, requestFor(mv, k), firstByte); err != nil {
			return err
		}
	}
	if e := r.List.Versions[mv]; e != nil && len(e.Pins) > 0 {
		if err := r.compare(ctx, mv, e); err != nil {
			return err
		}
	}
	if it.selected && !it.zip {
		return r.fetchListed(ctx, mv)
	}
	return nil
}

// fetchListed makes the mirror store the info of a version that only "go list -m all" needs. Only
// an outage is a failure, because such a version may be refused, or may never have existed.
func (r *run) fetchListed(ctx context.Context, mv module.Version) error {
	if modlist.Check(mv) != nil {
		return nil
	}
	_, err := r.get(ctx, requestFor(mv, artifact.Info), firstByte)
	if f, ok := errors.AsType[*failure](err); ok && f.status < http.StatusInternalServerError {
		return nil
	}
	return err
}

// noteIfMissing sets it.fetched unless the mirror has the file.
func (r *run) noteIfMissing(ctx context.Context, mv module.Version, k artifact.Kind, it *item) error {
	if err := modlist.Check(mv); err != nil {
		return &failure{text: err.Error()}
	}
	req := requestFor(mv, k)
	req.CachedOnly = true
	_, err := r.Source.get(ctx, req, firstByte)
	if _, ok := errors.AsType[*failure](err); ok {
		it.fetched = true
		return nil
	}
	return err
}

// compare compares the record of a stored version with its go.sum lines.
func (r *run) compare(ctx context.Context, mv module.Version, e *modlist.Entry) error {
	s, err := r.Source.sums(ctx, mv)
	if _, ok := errors.AsType[*failure](err); ok { // the node may not have applied the commit yet
		artifact.Sleep(ctx, retryPause)
		s, err = r.Source.sums(ctx, mv)
	}
	if err != nil {
		return err
	}
	if differences, _ := e.Compare("the mirror", s.ModSum, s.ZipSum); differences != nil {
		return &failure{text: strings.Join(differences, "; ")}
	}
	return nil
}

// get asks the source, and retries once after an outage.
func (r *run) get(ctx context.Context, req artifact.Request, limit int) ([]byte, error) {
	b, err := r.Source.get(ctx, req, limit)
	if f, ok := errors.AsType[*failure](err); !ok || f.status < http.StatusInternalServerError {
		return b, err
	}
	artifact.Sleep(ctx, retryPause)
	return r.Source.get(ctx, req, limit)
}

func requestFor(mv module.Version, k artifact.Kind) artifact.Request {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k}
}

// Source is the mirror of a run. A [failure] concerns one version, and other errors end the run.
type Source interface {
	// get makes the mirror store the answer to req, and returns its first bytes.
	get(ctx context.Context, req artifact.Request, limit int) ([]byte, error)
	sums(ctx context.Context, mv module.Version) (sums, error)
}

type sums struct{ ModSum, ZipSum string }

// failureOf returns the failure that an answer of the mirror stands for, or nil.
func failureOf(status int, reason string, uncommitted, outage bool) error {
	switch {
	case status == http.StatusUnauthorized:
		return &failure{status, "401 Unauthorized: a valid token is needed; see --token-file"}
	case status != http.StatusOK && status != http.StatusPartialContent:
		reason, _, _ = strings.Cut(reason, "\n")
		return &failure{status, fmt.Sprintf("%d %s: %s", status, http.StatusText(status), reason)}
	case uncommitted:
		return &failure{http.StatusServiceUnavailable, "the mirror cannot store it now; see modmirror status"}
	case outage:
		return &failure{http.StatusServiceUnavailable, "the mirror cannot get the newest version now; see modmirror status"}
	}
	return nil
}

// Remote is the [Source] of modmirror warm. It sends a GET request to a mirror's client port.
type Remote func(ctx context.Context, path string, h http.Header) (*http.Response, error)

func (send Remote) get(ctx context.Context, req artifact.Request, limit int) ([]byte, error) {
	return send.read(ctx, req.Path(), limit)
}

func (send Remote) sums(ctx context.Context, mv module.Version) (s sums, err error) {
	path := strings.TrimSuffix(requestFor(mv, artifact.Mod).Path(), ".mod")
	b, err := send.read(ctx, "/prove"+strings.Replace(path, "/@v/", "@", 1), smallAnswer)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(b, &s); err != nil {
		return s, fmt.Errorf("the server does not answer like modmirror: the proof of %s: %w", mv, err)
	}
	return s, nil
}

// read asks for a range. It does not use HEAD, because the reason of an error is in the body.
func (send Remote) read(ctx context.Context, path string, limit int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := send(ctx, path, http.Header{"Range": {fmt.Sprintf("bytes=0-%d", limit-1)}, mirror.TaggedHeader: {"true"}})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, int64(max(limit, artifact.MaxPlainText))))
	if err != nil {
		return nil, &failure{http.StatusBadGateway, "the answer of the mirror broke off: " + err.Error()}
	}
	reason := string(b[:min(len(b), artifact.MaxPlainText)])
	uncommitted, outage := resp.Header.Get("Modmirror-Committed") == "false", resp.Header.Get("Modmirror-Outage") == "true"
	if err := failureOf(resp.StatusCode, reason, uncommitted, outage); err != nil {
		return nil, err
	}
	return b, nil
}
