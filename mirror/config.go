package mirror

import (
	"cmp"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/offer"
	"modmirror/mirror/fetch/prefetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/store"
	"modmirror/mirror/store/repack"
)

// Config configures a Mirror.
type Config struct {
	// These parts are required.
	Guard      *guard.Guard
	Resolver   *resolve.Resolver
	Fetcher    *fetch.Fetcher
	Filter     *offer.Filter
	Prefetcher *prefetch.Prefetcher
	Repacked   *repack.Cache
	Store      *store.Store
	Traffic    *Traffic

	OwnSumDB OwnSumDB          // nil if the cluster runs no checksum database
	Private  *private.List     // if nil, all modules are public
	Retry    retry.Loop        // retries client requests; its Limit is the time for which a client may wait
	Requests *requests.List    // keeps slow and failed requests; default: a new list
	Proxies  fairshare.Proxies // the trusted load balancers
	HotBytes int64             // memory for infos, go.mod files and small zips; default 64 MiB

	RequireLogin bool // all requests need a login, except those of routes with Options.NoLogin
	// CentreRequiresLogin has the effect of RequireLogin while it reports true. It may be nil.
	CentreRequiresLogin func() bool

	// LoginAdvice returns a one-line hint on how to get a token, which is added to each 401
	// response. It may be nil.
	LoginAdvice func(*http.Request) string
	// QuorumLost returns when this node lost contact with the quorum, or the zero time if it has
	// contact.
	QuorumLost func() time.Time

	// All of these may be nil. The functions must not block.
	Ledger    Ledger
	Requested func(module.Version) // called for each zip served to a client
	// Answered is called after each request. The steps are nil if it was quick and has not waited.
	Answered func(r *http.Request, id, class, outcome string, steps []trace.Step)
	// RefusalLink returns the URL of the web page that explains why a version is refused, as the
	// requesting client should see it.
	RefusalLink func(r *http.Request, mv module.Version) string

	Step    func(step string) // called after each step of a read, for tests
	Log     *slog.Logger
	Metrics prometheus.Registerer
}

// complete validates c and sets its defaults.
func (c *Config) complete() error {
	if c.Fetcher == nil || c.Retry.Limit <= 0 {
		return errors.New("need a Fetcher and a Retry.Limit")
	}

	c.HotBytes = cmp.Or(max(c.HotBytes, 0), 64<<20)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.CentreRequiresLogin == nil {
		c.CentreRequiresLogin = func() bool { return false }
	}
	if c.Requests == nil {
		c.Requests = requests.NewList(requests.Config{})
	}
	if c.Requested == nil {
		c.Requested = func(module.Version) {}
	}
	if c.Step == nil {
		c.Step = func(string) {}
	}
	return nil
}
