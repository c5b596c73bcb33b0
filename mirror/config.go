package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/guard/shadow"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
)

// Config configures a Mirror. Index and Store are required.
type Config struct {
	flight.Limits
	resolve.Settings
	fetch.Upkeep
	fetch.SiteConfig

	Index resolve.Index
	Store *store.Store
	// If Upstream is nil, the mirror is offline and returns 404 for artifacts that it does not
	// have.
	Upstream  fetch.Upstream
	Checksums gate.Checksums // required with Upstream
	Peers     Peers          // nil if the node has no peers
	Proofs    gate.Prover    // required with Peers
	OwnSumDB  OwnSumDB       // nil if the cluster runs no checksum database

	// These fields determine which requests are allowed; see [guard.Config]. The caller may replace
	// the entries of Private.
	Private  *private.List
	Access   guard.Access
	Removals guard.Removals
	Blocks   guard.Blocks
	Policy   *policy.Enforcer
	Shadowed *shadow.Finder
	Centre   guard.Centre

	// Retry configures how client requests are retried. New sets its Limit to ClientWait.
	Retry retry.Loop
	// Health returns the health of a module's source; see [resolve.Config]. It may be nil.
	Health func(path string, waited time.Duration) retry.Health

	RequireLogin bool // all requests need a login, except those of routes with Options.NoLogin
	// CentreRequiresLogin has the effect of RequireLogin while it reports true. It may be nil.
	CentreRequiresLogin func() bool

	// LoginAdvice returns a one-line hint on how to get a token, which is added to each 401
	// response. It may be nil.
	LoginAdvice func(*http.Request) string
	// OnQuorumLoss controls how to handle new artifacts while there is no quorum. With
	// "passthrough", they are verified and sent without being committed. With "fail" or "", the
	// client gets a 503.
	OnQuorumLoss string
	AsyncCommit  func(module.Version) bool // see [fetch.Config]
	NoLookAhead  bool                      // fetch an artifact only when a client asks for it
	HotBytes     int64                     // memory for infos, go.mod files and small zips; default 64 MiB

	Uncompressed repack.Settings // configures the cache behind /uncompressed

	// CheckSpace returns [artifact.ErrNoSpace] if the disk has no space for the given number of
	// bytes. An argument of 0 asks whether the disk is full. It must not block on disk I/O. If it
	// is nil, space is not checked.
	CheckSpace func(need int64) error
	// Starved returns an error while this node cannot receive commits, because its disk is too full
	// even for the Raft log, or because it has no contact with a leader ([artifact.ErrNoQuorum]).
	// It may be nil.
	Starved func() error
	// Frozen returns an error while a fork has frozen a checksum database. It may be nil.
	Frozen func(context.Context) error
	// QuorumLost returns when this node lost contact with the quorum, or the zero time if it has
	// contact. It may be nil.
	QuorumLost func() time.Time

	// All of these may be nil. The functions must not block.
	Ledger      Ledger
	SlowCommits func() bool                                      // whether clients wait for commits between distant zones
	ShareHint   func(artifact.Hint)                              // calls [Mirror.Hinted] on the peers
	Requested   func(module.Version)                             // called for each zip served to a client
	Answered    func(r *http.Request, id, class, outcome string) // called after each request
	// RefusalLink returns the URL of the web page that explains why a version is refused, as the
	// requesting client should see it.
	RefusalLink func(r *http.Request, mv module.Version) string

	OnEvent func(gate.Event)  // called for each event, not necessarily in order
	Step    func(step string) // called after each step of an ingest or a read, for tests
	Log     *slog.Logger
	Metrics prometheus.Registerer
}

// Peers are the other nodes of the cluster. Their responses are verified like those of an upstream.
type Peers interface {
	fetch.Peers
	resolve.Peers
}

const passThrough = "passthrough"

// complete validates c and sets its defaults.
func (c *Config) complete() error {
	switch {
	case c.Index == nil || c.Store == nil, c.Upstream != nil && c.Checksums == nil:
		return errors.New("need Index, Store and, with an Upstream, Checksums")
	case c.Peers != nil && c.Proofs == nil:
		return errors.New("with Peers, Proofs are needed")
	case c.OnQuorumLoss != "" && c.OnQuorumLoss != passThrough && c.OnQuorumLoss != "fail":
		return fmt.Errorf("OnQuorumLoss is %q, not %q or %q", c.OnQuorumLoss, passThrough, "fail")
	}

	c.HotBytes = cmp.Or(max(c.HotBytes, 0), 64<<20)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.CheckSpace == nil {
		c.CheckSpace = func(int64) error { return nil }
	}
	if c.CentreRequiresLogin == nil {
		c.CentreRequiresLogin = func() bool { return false }
	}
	if c.Frozen == nil {
		c.Frozen = func(context.Context) error { return nil }
	}
	if c.Starved == nil {
		c.Starved = func() error { return nil }
	}
	if c.QuorumLost == nil {
		c.QuorumLost = func() time.Time { return time.Time{} }
	}
	if c.Requested == nil {
		c.Requested = func(module.Version) {}
	}
	if c.Step == nil {
		c.Step = func(string) {}
	}
	return nil
}
