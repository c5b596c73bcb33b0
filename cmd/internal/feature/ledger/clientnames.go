package ledger

import (
	"cmp"
	"context"
	"hash/maphash"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
)

// clientNames determines the name under which the ledger records a client: the owner of its
// credential or, without a valid credential, its IP address.
//
// Checking a credential may need the disk or an OIDC issuer, and a request for a public module must
// not wait for either. A background goroutine therefore checks new credentials and caches the
// results.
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
	hash    uint64
	name    string // empty if the credential is invalid
	expires time.Time
	changes uint64 // [auth.Access.Changes] before the check
}

// pendingRecord is a request that will be recorded once its Authorization header has been checked.
type pendingRecord struct {
	header, address string
	record          func(client string)
}

const (
	maxHeader         = 16 << 10 // bytes; a longer Authorization header is ignored
	maxPendingRecords = 1024
	checkTimeout      = 2 * time.Second
)

// edgePrefix is prepended to a client's name to show that the client is an edge. Requests from
// edges are not recorded in the ledger, because each edge reports its own clients' downloads.
const edgePrefix = "\x00"

func isEdge(client string) bool { return strings.HasPrefix(client, edgePrefix) }

func newClientNames(access *auth.Access, proxies fairshare.Proxies) *clientNames {
	return &clientNames{
		access:  access,
		proxies: proxies,
		seed:    maphash.MakeSeed(),
		queue:   make(chan pendingRecord, maxPendingRecords),
	}
}

// lookup returns the name of the client who sent r, without blocking. If the request has a
// credential that is not in the cache, or may have been revoked since, ok is false.
func (c *clientNames) lookup(r *http.Request, now time.Time) (client string, ok bool) {
	return c.lookupIf(r, now, c.isCurrent)
}

// lookupAdmitted is like lookup, for a request that needed its credential. That was valid when the request
// began, so a revocation during the download must not take the name from its row.
func (c *clientNames) lookupAdmitted(r *http.Request, now time.Time) (client string, ok bool) {
	return c.lookupIf(r, now, func(id *identity) bool { return id.name != "" })
}

func (c *clientNames) lookupIf(r *http.Request, now time.Time, isUsable func(*identity) bool) (client string, ok bool) {
	if h := r.Header["Authorization"]; len(h) == 1 && len(h[0]) <= maxHeader {
		id := c.cached(h[0], now)
		if id == nil || !isUsable(id) {
			return "", false
		}
		if id.name != "" {
			return id.name, true
		}
	}
	return c.address(r), true
}

// cached returns the identity for an Authorization header, or nil if there is none or it has expired.
func (c *clientNames) cached(header string, now time.Time) *identity {
	hash := maphash.String(c.seed, header)
	if id := c.cache[hash%uint64(len(c.cache))].Load(); id != nil && id.hash == hash && now.Before(id.expires) {
		return id
	}
	return nil
}

func (c *clientNames) isCurrent(id *identity) bool { return id.changes == c.access.Changes() }

func (c *clientNames) address(r *http.Request) string {
	// Package fairshare has already put the address in the context. For IPv6, however, it keeps
	// only the network prefix, and the ledger needs the full address.
	if a := fairshare.Client(r.Context()); a != "" && !strings.Contains(a, ":") {
		return a
	}
	return c.proxies.Addr(r).String()
}

// afterCheck queues the credential of r for a background check, after which record is called with
// the client's name. If the queue is full, it calls record at once with the client's address.
func (c *clientNames) afterCheck(r *http.Request, record func(client string)) {
	u := pendingRecord{header: r.Header.Get("Authorization"), address: c.address(r), record: record}
	select {
	case c.queue <- u:
	default:
		record(u.address)
	}
}

// run checks credentials until ctx is done and the queue is empty.
func (c *clientNames) run(ctx context.Context) {
	for ctx.Err() == nil || len(c.queue) > 0 {
		select {
		case <-ctx.Done():
		case u := <-c.queue:
			u.record(cmp.Or(c.check(ctx, u.header), u.address))
		}
	}
}

// check returns the name of a credential's owner, or "" if the credential cannot be validated, and
// caches the result. An invalid credential does not count as a failed login, because the client
// never learns the result.
func (c *clientNames) check(ctx context.Context, header string) string {
	if id := c.cached(header, time.Now()); id != nil && c.isCurrent(id) {
		return id.name
	}

	ctx, cancel := context.WithTimeout(fairshare.For(ctx, "ledger"), checkTimeout)
	defer cancel()
	request := &http.Request{Header: http.Header{"Authorization": {header}}}
	id := &identity{hash: maphash.String(c.seed, header), changes: c.access.Changes()}
	reader, err := c.access.Reader(request.WithContext(ctx))

	lifetime := time.Second
	if err == nil {
		id.name, lifetime = reader.Name, time.Minute
		if reader.Edge {
			id.name = edgePrefix + id.name
		}
		if !reader.Expires.IsZero() {
			lifetime = min(lifetime, reader.Expires.Sub(c.access.Now()))
		}
	}

	id.expires = time.Now().Add(lifetime)
	c.cache[id.hash%uint64(len(c.cache))].Store(id)
	return id.name
}
