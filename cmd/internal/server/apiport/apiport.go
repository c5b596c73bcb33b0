// Package apiport serves the operator API on the client port. Package api declares its endpoints.
package apiport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard"
)

// Handler serves operator routes on the client port. It requires a connection that cannot be
// eavesdropped on, and a token with the permission of the endpoint.
type Handler struct {
	Access  *auth.Access
	Proxies fairshare.Proxies // trusted load balancers
	Mirror  *mirror.Mirror    // used to write error responses
	Log     *slog.Logger

	Bindings []api.Binding // must not change after the first request
}

func (p *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The error is ignored, because not every ResponseWriter supports deadlines.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(10 * time.Second))
	answer, err := p.answer(r)
	if err != nil {
		p.Mirror.SendError(w, r, err)
		return
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "application/json")
	var indented bytes.Buffer
	_ = json.Indent(&indented, answer, "", "  ") // the answer is valid JSON
	// A write error needs no handling, because the client will detect the truncated JSON.
	_, _ = indented.WriteTo(w)
}

func (p *Handler) answer(r *http.Request) ([]byte, error) {
	if err := crossOrigin.Check(r); err != nil {
		return nil, artifact.Rejected("%v", err)
	}
	if !api.IsConfidential(r, p.Proxies) {
		return nil, artifact.Rejected("this route works over https only")
	}

	reader, err := p.Access.Reader(r)
	if err != nil {
		return nil, err
	}

	methods := map[string][]api.Binding{}
	for _, b := range p.Bindings {
		if b.Path == r.URL.Path {
			methods[b.Method] = append(methods[b.Method], b)
		}
	}
	if bindings := methods[r.Method]; bindings != nil {
		answer, err := api.Serve(bindings, api.Request{Request: r, Caller: reader})
		if err == nil || bindings[0].Needs != api.Admin {
			return answer, err
		}

		LogFailure(p.Log, bindings[0].Spec, err)
		if artifact.IsOutage(err) { // its explanation replaces the advice to try again
			err = &guard.AccessError{Err: artifact.Explain(err)}
		}
		return nil, err
	}

	// A missing permission takes precedence over a wrong method.
	for _, bindings := range methods {
		if err := bindings[0].Needs.Check(reader); err != nil {
			return nil, err
		}
	}
	allowed := strings.Join(slices.Sorted(maps.Keys(methods)), " or ")
	return nil, artifact.BadRequest("%.20s %s: use %s", r.Method, r.URL.Path, allowed)
}

// LogFailure logs the whole chain of an error that is the node's fault, because the operator's
// command shows only one sentence of it.
func LogFailure(log *slog.Logger, endpoint *api.Spec, err error) {
	if mirror.StatusOf(err) >= http.StatusInternalServerError && !errors.Is(err, context.Canceled) {
		log.Info("an admin request has failed", "route", endpoint.Pattern(), "err", printable.Truncate(err.Error(), 2<<10))
	}
}

// crossOrigin refuses cross-site requests. A browser attaches its user's credentials to them, so
// another site could otherwise act as that user.
var crossOrigin = http.NewCrossOriginProtection()
