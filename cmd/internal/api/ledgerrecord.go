package api

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/upstream"
)

// Fetched records that the client of r got a zip. It does not block.
func (s *Recorder) Fetched(r *http.Request, m module.Version, at time.Time) {
	if s.ledger == nil {
		return
	}

	if client, ok := s.clients.known(r, at); ok {
		if !isEdge(client) {
			s.ledger.Record(client, m, "", at)
		}
		return
	}
	s.clients.afterCheck(r, func(client string) {
		if !isEdge(client) {
			s.ledger.Record(client, m, "", at)
		}
	})
}

// Refused records and reports a refusal by the policy or a removal. It does not block.
func (s *Recorder) Refused(r *http.Request, err error, at time.Time) {
	var m module.Version
	var rule, reason string
	if e, ok := errors.AsType[*artifact.RefusedError](err); ok {
		m, rule, reason = e.Module, cmp.Or(e.Rule, "policy"), e.Reason
	} else if e, ok := errors.AsType[*artifact.RemovedError](err); ok {
		m, rule, reason = e.Module, "removed", e.Reason
	} else {
		m, reason = refusalOfCentre(r, err)
		if reason == "" {
			return
		}
		rule = "centre"
	}

	record := func(client string) {
		if isEdge(client) {
			return
		}
		if s.ledger != nil {
			s.ledger.Record(client, m, rule, at)
		}
		s.Announce(ledger.Refusal{Time: at.UTC(), Client: client, Module: m.Path, Version: m.Version,
			Rule: rule, Reason: reason})
	}

	if client, ok := s.clients.known(r, at); ok {
		record(client)
		return
	}
	s.clients.afterCheck(r, record)
}

// Identify calls done with the name that the ledger has for the client of r. It does not block: if
// the credential must be checked first, done is called later.
func (s *Recorder) Identify(r *http.Request, at time.Time, done func(client string)) {
	if client, ok := s.clients.known(r, at); ok {
		done(strings.TrimPrefix(client, edgeMark))
		return
	}
	s.clients.afterCheck(r, func(client string) { done(strings.TrimPrefix(client, edgeMark)) })
}

// Announce sends a refusal to --refusals-to, and on an edge also to the centre. It does not block.
func (s *Recorder) Announce(r ledger.Refusal) {
	if s.config.ToCentre != nil {
		s.config.ToCentre(r)
	}

	for _, n := range s.notifiers {
		event := ledger.Refusal{Time: r.Time, Node: s.config.Node, Edge: r.Edge, Client: r.Client, Module: "(private)"}
		// For a private module, omit the rule and the reason as well, because they may name it.
		if !s.config.Private(r.Module) {
			event.Module, event.Version, event.Rule, event.Reason = r.Module, r.Version, r.Rule, r.Reason
		}
		n.Notify(event)
	}
}

// refusalOfCentre checks whether err is a refusal that this edge relayed from its centre, and if so
// returns the version and the reason. The edge must record such refusals, because the centre does
// not.
func refusalOfCentre(r *http.Request, err error) (m module.Version, reason string) {
	e, ok := errors.AsType[*upstream.Error](err)
	if !ok || e.Verbatim() == "" {
		return m, ""
	}

	req, err := artifact.ParseRequest(strings.TrimPrefix(r.URL.EscapedPath(), "/uncompressed"))
	if err != nil || req.Op != artifact.OpArtifact {
		return m, ""
	}
	return req.Module, e.Reason
}

// edgeMark is prepended to a client's name to show that the client is an edge. Requests from edges
// are not recorded in the ledger, because each edge reports its own clients' downloads.
const edgeMark = "\x00"

func isEdge(client string) bool { return strings.HasPrefix(client, edgeMark) }

// clientNames names the client of a request by its token, or else by its address. Checking a
// credential may need the disk or an OIDC issuer, and a request for a public module must not wait
// for that. So a goroutine checks new credentials and caches the results.
type clientNames struct {
	access  *auth.Access
	proxies fairshare.Proxies
	seed    maphash.Seed
	cache   [4096]atomic.Pointer[identity]
	queue   chan pendingRecord
}

// identity caches the client name for a credential. It is never used to grant access, so a
// non-cryptographic seeded hash of the credential is a sufficient key.
type identity struct {
	hash  uint64
	name  string // empty if the credential is invalid
	until time.Time
}

type pendingRecord struct {
	header, address string
	record          func(client string)
}

const (
	maxHeader    = 16 << 10
	checkTimeout = 2 * time.Second
)

func newClients(access *auth.Access, proxies fairshare.Proxies) *clientNames {
	return &clientNames{access: access, proxies: proxies, seed: maphash.MakeSeed(),
		queue: make(chan pendingRecord, 1024)}
}

// known returns the client of r. ok is false if its credential must be checked first.
func (c *clientNames) known(r *http.Request, now time.Time) (client string, ok bool) {
	if h := r.Header["Authorization"]; len(h) == 1 && len(h[0]) <= maxHeader {
		if client, ok := c.cached(h[0], now); !ok || client != "" {
			return client, ok
		}
	}
	return c.address(r), true
}

func (c *clientNames) cached(header string, now time.Time) (name string, ok bool) {
	hash := maphash.String(c.seed, header)
	if id := c.cache[hash%uint64(len(c.cache))].Load(); id != nil && id.hash == hash && now.Before(id.until) {
		return id.name, true
	}
	return "", false
}

func (c *clientNames) address(r *http.Request) string {
	// Reuse the address from fairshare only for IPv4. For IPv6, it identifies just the network.
	if a := fairshare.Client(r.Context()); a != "" && !strings.Contains(a, ":") {
		return a
	}
	return c.proxies.Addr(r).String()
}

// afterCheck calls record once the credential of r is checked. If the queue is full, it calls
// record at once with the client's address.
func (c *clientNames) afterCheck(r *http.Request, record func(client string)) {
	u := pendingRecord{r.Header.Get("Authorization"), c.address(r), record}
	select {
	case c.queue <- u:
	default:
		record(u.address)
	}
}

// run checks credentials until ctx has ended and the queue is empty.
func (c *clientNames) run(ctx context.Context) {
	for ctx.Err() == nil || len(c.queue) > 0 {
		select {
		case <-ctx.Done():
		case u := <-c.queue:
			u.record(cmp.Or(c.check(ctx, u.header), u.address))
		}
	}
}

// check returns the name of a credential's owner, or "". An invalid credential does not count as a
// failed login, because the client never learns the result.
func (c *clientNames) check(ctx context.Context, header string) string {
	if name, ok := c.cached(header, time.Now()); ok {
		return name
	}

	ctx, cancel := context.WithTimeout(fairshare.For(ctx, "ledger"), checkTimeout)
	defer cancel()
	reader, err := c.access.Reader((&http.Request{Header: http.Header{"Authorization": {header}}}).WithContext(ctx))

	id := &identity{hash: maphash.String(c.seed, header), until: time.Now().Add(time.Second)}
	if err == nil {
		id.name, id.until = reader.Name, time.Now().Add(time.Minute)
		if reader.Edge {
			id.name = edgeMark + id.name
		}
	}
	c.cache[id.hash%uint64(len(c.cache))].Store(id)
	return id.name
}
