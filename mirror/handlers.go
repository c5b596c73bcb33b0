package mirror

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Options controls how [Mirror.Wrap] handles requests for a route.
type Options struct {
	// NoLogin exempts the route from [Config.RequireLogin], for clients such as load balancers and
	// Prometheus that cannot log in.
	NoLogin   bool
	AfterStop bool // the route is served even after StopServing
	Stream    bool // the response lasts until the client disconnects or its credential expires
	// OwnLogin means that the handler authenticates the request itself. The response is still
	// aborted if the credential is revoked.
	OwnLogin    bool
	NamesModule bool // the path may name a private module, so it is not logged
	Repeat      bool // the handler is retried after a transient failure; see [Config.Retry]
	Form        bool // the route takes POST with a body, in place of GET and HEAD
	Upload      bool // the route takes PUT, and limits the body itself
	Index       bool // the metrics count the requests as those of /index
}

// Wrap returns a handler for a route outside the GOPROXY protocol. It accepts GET and HEAD without
// a body, and adds the mirror's request id, login check, logging and metrics. If serve
// returns an error, it must not have written anything, because Wrap sends the error response.
func (m *Mirror) Wrap(o Options, serve func(http.ResponseWriter, *http.Request) error) http.Handler {
	return m.handler(o, classPage, func(w *response, _ *http.Request) error {
		w.hidePath = o.NamesModule && !m.config.Private.IsEmpty()
		r := m.traced(w)

		if o.Stream {
			w.class = classEvents
			// Background work yields to active requests, so do not count a long-lived stream as
			// one.
			m.metrics.serving.Add(-1)
			defer m.metrics.serving.Add(1)

			ctx, cancel := w.untilStopped(r.Context())
			defer cancel()
			r = r.WithContext(ctx)
		}

		if o.OwnLogin && r.Header["Authorization"] != nil && m.guard.LoggedIn(r, "") == nil {
			m.guard.Watch(&w.watch, r, w)
		}

		err := serve(w, r)
		w.outcome = outcomeOf(w.status)
		return err
	})
}

func (m *Mirror) handler(o Options, c class, handle func(*response, *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.serve(w, r, o, func(w *response, r *http.Request) error {
			w.class = c
			m.watchCredential(&w.reader)
			return handle(w, r)
		})
	})
}

// Readiness returns the handler for /readyz. The check function returns an error if this node
// should not receive requests. If its writes argument is true, it also checks that the node can
// store new artifacts.
func (m *Mirror) Readiness(check func(ctx context.Context, writes bool) error) http.Handler {
	return m.Wrap(Options{NoLogin: true, AfterStop: true}, func(w http.ResponseWriter, r *http.Request) error {
		if m.Draining() {
			return fmt.Errorf("draining: this node is about to stop: %w", artifact.ErrUnavailable)
		}
		if err := check(r.Context(), r.URL.Query().Has("writes")); err != nil {
			return fmt.Errorf("not ready: %w: %w", err, artifact.ErrUnavailable)
		}

		SendText(w, r, "ready\n")
		return nil
	})
}

// Proofs returns the handler of /prove/MODULE@VERSION, which sends the result of prove as JSON. The
// prove function must return an error matching [io/fs.ErrNotExist] if the version is not stored.
func Proofs[P any](m *Mirror, prove func(context.Context, module.Version) (P, error)) http.Handler {
	return m.handler(Options{}, classPage, func(w *response, r *http.Request) error {
		// Keep the path out of the log until the access checks have passed.
		w.hidePath = !m.config.Private.IsEmpty()
		mv, err := parseProofPath(r.URL.EscapedPath())
		if err != nil {
			return err
		}

		v, err := m.guard.Version(r.Context(), m.guard.ClientOf(r), mv)
		m.noteAccess(&w.reader, v.NeedsLogin, err)
		if err != nil && !v.Unlisted {
			return err
		}
		w.hidePath = false

		if v.Unlisted { // this must be the response for a missing version
			return fmt.Errorf("prove %s: %[1]s is not stored: %w", mv, fs.ErrNotExist)
		}
		proof, err := prove(r.Context(), mv)
		if err != nil {
			return fmt.Errorf("prove %s: %w", mv, err)
		}
		return SendJSON(w, r, proof)
	})
}

func parseProofPath(escaped string) (mv module.Version, err error) {
	p, err := artifact.DecodePath(strings.TrimPrefix(escaped, "/prove"))
	if err != nil {
		return mv, err
	}

	path, version, _ := strings.Cut(p, "@")
	if mv.Path, err = artifact.ParseModulePath(path); err != nil {
		return mv, err
	}
	if mv.Version, err = module.UnescapeVersion(version); err != nil || !artifact.IsCanonical(mv) {
		return mv, artifact.BadRequest("%q is not a version of %s", version, mv.Path)
	}
	return mv, nil
}

// SendText writes text as an uncacheable plain-text response.
func SendText(w http.ResponseWriter, r *http.Request, text string) {
	newAnswer([]byte(text), typeText, noStore).write(w, r, http.StatusOK)
}

// SendJSON writes v as an uncacheable, indented JSON response. If it returns an error, nothing has
// been written.
func SendJSON(w http.ResponseWriter, r *http.Request, v any) error {
	b, err := json.MarshalIndent(v, "", "\t")
	if err == nil {
		SendEncodedJSON(w, r, append(b, '\n'))
	}
	return err
}

// SendEncodedJSON is like [SendJSON] for a body that several responses share.
func SendEncodedJSON(w http.ResponseWriter, r *http.Request, body []byte) {
	newAnswer(body, typeJSON, noStore).write(w, r, http.StatusOK)
}
