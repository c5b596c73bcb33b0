package tokens

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

const (
	warnBefore = 7 * 24 * time.Hour  // the expiry of a token in use
	inUseFor   = 14 * 24 * time.Hour // after its last use, which covers weekly jobs
	sweepEvery = time.Hour
	countEvery = time.Minute // at most, unless a token changes: a count reads all tokens
)

// AllTokens reads and sweeps the tokens of all kinds. A replicate.Tokens implements it.
type AllTokens interface {
	EachToken(ctx context.Context, f func(catalog.Token)) error
	TokenChanges() uint64
	Sweep(ctx context.Context, now time.Time) error
}

// Expiry warns before tokens in use expire, and removes expired ones. It is a
// [prometheus.Collector].
type Expiry struct {
	catalog  AllTokens
	usedHere func(id string) bool
	log      *slog.Logger

	mu   sync.Mutex
	last census // guarded by mu
}

// census is the result of reading all tokens.
type census struct {
	at      time.Time
	changes uint64
	valid   [catalog.Rotated + 1]int // by kind
	soon    []catalog.Token          // these expire within warnBefore
}

// NewExpiry returns an Expiry. usedHere reports a use that the catalog does not have yet.
func NewExpiry(c AllTokens, usedHere func(id string) bool, log *slog.Logger) *Expiry {
	return &Expiry{catalog: c, usedHere: usedHere, log: log}
}

// Run sweeps every hour, until ctx ends.
func (e *Expiry) Run(ctx context.Context) {
	for artifact.Sleep(ctx, sweepEvery) {
		if err := e.catalog.Sweep(ctx, time.Now()); err != nil {
			e.log.Debug("expired tokens are not removed yet", "err", err)
		}
	}
}

// Warns reports whether t is in use, and expires soon.
func (e *Expiry) Warns(t catalog.Token, now time.Time) bool {
	return expiresSoon(t, now) && (now.Sub(t.Used) < inUseFor || e.usedHere(t.ID()))
}

func expiresSoon(t catalog.Token, now time.Time) bool {
	return t.Kind != catalog.Session && !t.Expired(now) && t.Expired(now.Add(warnBefore))
}

var (
	descValid = prometheus.NewDesc("modmirror_tokens_valid",
		"Tokens and sessions that have not expired.", []string{"kind"}, nil)
	descExpiring = prometheus.NewDesc("modmirror_tokens_expiring",
		"Tokens that were used in the last 14 days and expire within 7 days.", []string{"kind"}, nil)
)

// Describe implements [prometheus.Collector].
func (e *Expiry) Describe(to chan<- *prometheus.Desc) {
	to <- descValid
	to <- descExpiring
}

// Collect implements [prometheus.Collector].
func (e *Expiry) Collect(to chan<- prometheus.Metric) {
	now := time.Now()
	c := e.count(now)
	var expiring [len(c.valid)]int
	for _, t := range c.soon {
		if e.Warns(t, now) {
			expiring[t.Kind]++
		}
	}
	for kind := range catalog.TokenKind(len(c.valid)) {
		to <- prometheus.MustNewConstMetric(descValid, prometheus.GaugeValue, float64(c.valid[kind]), kind.String())
		if kind != catalog.Session {
			to <- prometheus.MustNewConstMetric(descExpiring, prometheus.GaugeValue, float64(expiring[kind]), kind.String())
		}
	}
}

// count returns a recent census. If the catalog cannot be read, it returns the last one: the catalog
// reports its own damage.
func (e *Expiry) count(now time.Time) census {
	c := census{at: now, changes: e.catalog.TokenChanges()}
	e.mu.Lock()
	defer e.mu.Unlock()
	if c.changes == e.last.changes && now.Sub(e.last.at) < countEvery {
		return e.last
	}
	if err := e.catalog.EachToken(context.Background(), func(t catalog.Token) {
		if !t.Expired(now) {
			c.valid[t.Kind]++
		}
		if t.Read = nil; expiresSoon(t, now) {
			c.soon = append(c.soon, t)
		}
	}); err == nil {
		e.last = c
	}
	return e.last
}
