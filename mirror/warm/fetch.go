package warm

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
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
	applyLag       = time.Second // time that other nodes get to apply a commit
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
		if _, err := r.Source.get(ctx, requestFor(mv, k), firstByte); err != nil {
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

	_, err := r.Source.get(ctx, requestFor(mv, artifact.Info), firstByte)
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
	var s sums
	err := retry.Loop{Window: applyLag, Judge: notAppliedYet}.Do(ctx, func(ctx context.Context) (err error) {
		s, err = r.Source.sums(ctx, mv)
		return err
	})
	if err != nil {
		return err
	}

	if differences, _ := e.Compare("the mirror", s.ModSum, s.ZipSum); differences != nil {
		return &failure{text: strings.Join(differences, "; ")}
	}
	return nil
}

// notAppliedYet treats a 404 as temporary, because another node may have just stored the version.
func notAppliedYet(err error) *retry.Fault {
	if f, ok := errors.AsType[*failure](err); ok && f.status == http.StatusNotFound {
		return &retry.Fault{Err: err}
	}
	return nil
}

func requestFor(mv module.Version, k artifact.Kind) artifact.Request {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k}
}

// Source is the mirror of a run. A [failure] concerns one version, and other errors end the run.
// A Source retries after temporary faults by itself.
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
