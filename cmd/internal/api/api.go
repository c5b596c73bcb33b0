// Package api is the operator API: the JSON that commands and nodes exchange, and the handlers for
// tokens, removals, the policy, malware blocks and the ledger. The route table in package server
// says on which ports each handler is offered.
//
// Commands send requests to the internal port with the cluster token. Requests about the rules of
// the cluster may also go to the client port with an admin token; see [ClientPort]. For example:
//
//	POST /v1/tokens    {"name":"ci","hash":"9f86...","read":["example.com/acme"],"lifetime":86400}
//	POST /v1/removals  {"module":"example.com/m","version":"v1.2.3","reason":"malware"}
//	POST /v1/policy    {"text":"rules: []","test":false}
//	POST /v1/blocks    {"recheck":"example.com/m"} or {"confirm":true}
//	POST /v1/shadowed  {"match":"example.com/acme/lib","ownership":"adopted"}
//	GET  /v1/who?q=example.com/m@<v1.2.3&client=ci&since=30d&kind=refused
//	GET  /v1/affected?q=GO-2024-2687&malicious=1
//
// The command creates the secret of a token, so no node sees a secret before its first use.
// A policy is one entry of the Raft log, so a crash cannot leave half of it in force.
//
// The subpackage edges handles the requests that edge caches send to this mirror.
package api

import (
	"cmp"
	"fmt"
	"net/http"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/replicate/backup/tend"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
	"modmirror/replicate/tokens"
)

// Handler answers an operator route. The result is sent as JSON.
type Handler func(Request) (any, error)

// Request is an HTTP request that has already been authorized.
type Request struct {
	*http.Request
	// Caller identifies the sender. On the internal port, it is an unnamed admin.
	Caller *auth.Reader
}

// Size limits for request bodies, in bytes.
const (
	maxSmallBody = 4 << 10
	maxBody      = 8 << 10
)

// decode reads the JSON body, of at most limit bytes, into v.
func (r Request) decode(limit int64, v any) error {
	if err := cluster.ReadJSON(r.Request, limit, v); err != nil {
		return badRequest(err)
	}
	return nil
}

// actor returns the name to record in the audit log. This is the authenticated caller's name or, on
// the internal port where callers have none, the name claimed in the request.
func (r Request) actor(claimed string) string { return cmp.Or(r.Caller.Name, claimed) }

func badRequest(err error) error { return fmt.Errorf("%v: %w", err, artifact.ErrBadRequest) }

// Change is implemented by the responses to requests that modify the cluster's rules.
type Change interface {
	SetUnconfirmed([]cluster.Unconfirmed)
}

// Confirmation is embedded in a [Change] to list the nodes that have not applied the change yet.
type Confirmation struct {
	Unconfirmed []cluster.Unconfirmed `json:"unconfirmed,omitempty"`
}

// SetUnconfirmed implements [Change].
func (c *Confirmation) SetUnconfirmed(nodes []cluster.Unconfirmed) { c.Unconfirmed = nodes }

// Rules provides the API handlers that manage tokens and remove module versions.
type Rules struct {
	Raft    *cluster.RaftLog
	Catalog Catalog
	People  *tokens.Tokens
	Expiry  *tokens.Expiry
	Private *private.List
	Bucket  *tend.Maintainer // nil unless --bucket is set
	// Site decides whether this mirror is allowed to undo a removal.
	Site *sites.Site
	// Centre provides the cluster's public key, which is included in tokens issued for edges.
	Centre *sites.Centre
}
