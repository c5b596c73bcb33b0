package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/replicate/cluster"
)

// Request is the HTTP request that caused a call. If an admin page makes the call, it is the
// request for that page. So a handler takes its arguments from the typed request, unless that is a
// [Stream].
type Request struct {
	*http.Request
	// Caller identifies the sender. On the internal port, it is an unnamed admin.
	Caller *auth.Reader
}

// Actor returns the name to record in the audit log. This is the authenticated caller's name or, on
// the internal port where callers have none, the name claimed in the request.
func (r Request) Actor(claimed string) string { return cmp.Or(r.Caller.Name, claimed) }

// Check returns an error if a logged-in caller lacks the permission.
func (p Permission) Check(caller *auth.Reader) error {
	if p < Admin || caller.Admin {
		return nil
	}

	hint := ""
	if caller.Person != "" {
		hint = "; an admin gets a token with that role from modmirror login --admin"
	}
	return fmt.Errorf("%s is not an admin of this mirror, and this request needs the admin role%s: %w",
		caller.Name, hint, artifact.ErrPolicy)
}

// Handler implements an [Endpoint].
type Handler[Q, R any] func(Request, Q) (R, error)

// Binding is an endpoint with its handler.
type Binding struct {
	*Spec
	handler interface {
		serve(r Request, body []byte) (response []byte, accepted bool, err error)
	}
}

// bound does not embed the endpoint, because each instance would get a copy of all its methods.
type bound[Q, R any] struct {
	endpoint Endpoint[Q, R]
	handle   Handler[Q, R]
}

// Bind joins the endpoint with its handler.
func (e Endpoint[Q, R]) Bind(h Handler[Q, R]) Binding { return Binding{e.Spec, bound[Q, R]{e, h}} }

// Invoke checks the caller's permission, and calls the endpoint's handler in this process.
func (e Endpoint[Q, R]) Invoke(bindings []Binding, r Request, request Q) (response R, err error) {
	if err := e.Needs.Check(r.Caller); err != nil {
		return response, err
	}

	for _, b := range bindings {
		if h, ok := b.handler.(bound[Q, R]); ok && b.Spec == e.Spec {
			response, err = h.handle(r, request)
			if err != nil && e.Needs == Admin {
				err = artifact.Explain(e.withConsequence(err))
			}
			return response, err
		}
	}
	return response, fmt.Errorf("this node does not serve %s", e.Pattern())
}

// Serve checks the caller's permission, decodes an HTTP request, and returns the encoded response.
// The bindings are those of one pattern. The first that accepts the request handles it.
func Serve(bindings []Binding, r Request) (_ []byte, err error) {
	spec := bindings[0].Spec
	if err := spec.Needs.Check(r.Caller); err != nil {
		return nil, err
	}

	var body []byte
	if spec.MaxBody > 0 {
		if body, err = cluster.ReadBody(r.Request, spec.MaxBody); err != nil {
			return nil, spec.bodyError(err)
		}
	}

	for _, b := range bindings {
		if response, accepted, err := b.handler.serve(r, body); accepted {
			return response, err
		}
	}
	return nil, artifact.BadRequest("this node does not serve this form of %s", spec.Pattern())
}

// bodyError makes an unreadable request a 400, if the client port serves the endpoint.
func (s *Spec) bodyError(err error) error {
	if s.Needs == ClusterToken {
		return err
	}
	return artifact.BadRequest("%v", err)
}

func (b bound[Q, R]) serve(r Request, body []byte) (_ []byte, accepted bool, _ error) {
	var request Q
	if b.endpoint.MaxBody == 0 {
		request = b.endpoint.Query(r.Request)
	} else if err := json.Unmarshal(body, &request); err != nil {
		return nil, true, b.endpoint.bodyError(fmt.Errorf("%v: %w", err, artifact.ErrMalformed))
	}
	if b.endpoint.accepts != nil && !b.endpoint.accepts(request) {
		return nil, false, nil
	}

	response, err := b.handle(r, request)
	if err != nil {
		return nil, true, b.endpoint.withConsequence(err)
	}

	switch response := any(response).(type) {
	case None:
		return nil, true, nil
	case []byte:
		return response, true, nil
	}
	body, err = json.Marshal(response)
	return append(body, '\n'), true, err
}

// SendsJSON reports whether [Serve] encodes the endpoint's response as JSON.
func (s *Spec) SendsJSON() bool {
	return s.Response != reflect.TypeFor[None]() && s.Response != reflect.TypeFor[[]byte]()
}

// Query decodes the request of a GET. It is the inverse of [Endpoint.URL]. It does not read
// the body, which may be a stream.
func (e Endpoint[Q, R]) Query(r *http.Request) Q {
	return e.QueryFrom(func(name string) string { return cmp.Or(r.PathValue(name), r.URL.Query().Get(name)) })
}

// QueryFrom is like [Endpoint.Query], but looks up each parameter by its name, as in a form.
func (e Endpoint[Q, R]) QueryFrom(parameter func(name string) string) (request Q) {
	for field, value := range reflect.ValueOf(&request).Elem().Fields() {
		value.SetString(parameter(field.Tag.Get("url")))
	}
	return request
}
