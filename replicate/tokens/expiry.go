package tokens

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

const (
	warnBefore = 7 * 24 * time.Hour // how long before its expiry a token causes a warning
	// inUseFor is how long after its last use a token is still considered active. It is long enough
	// to cover jobs that run weekly.
	inUseFor      = 14 * 24 * time.Hour
	sweepInterval = time.Hour
	// countCacheTTL is how long the token counts are cached if no token changes. Counting is
	// expensive because it reads every token.
	countCacheTTL = time.Minute
)

// AllTokens lists tokens of every kind and deletes expired ones. A replicate.Tokens implements it.
type AllTokens interface {
	EachToken(ctx context.Context, f func(catalog.Token)) error
	TokenChanges() uint64
	Sweep(ctx context.Context, now time.Time) error
}

// Expiry warns about active tokens that are about to expire, and deletes expired tokens.
type Expiry struct {
	metric.Set // gauges that count valid and expiring tokens

	catalog  AllTokens
	usedHere func(id string) bool
	log      *slog.Logger

	mu     sync.Mutex
	cached tokenCounts // guarded by mu
}

// tokenCounts holds the statistics from one scan of all tokens.
type tokenCounts struct {
	scannedAt    time.Time
	changes      uint64
	valid        [catalog.Rotated + 1]int // number of unexpired tokens of each kind
	expiringSoon []catalog.Token          // tokens that expire within warnBefore
}

// NewExpiry returns an Expiry. The usedHere function reports whether a token has been used on this
// node, since the catalog may not have recorded that yet.
func NewExpiry(c AllTokens, usedHere func(id string) bool, log *slog.Logger) *Expiry {
	e := &Expiry{catalog: c, usedHere: usedHere, log: log}
	e.declareMetrics()
	return e
}

// Run removes expired tokens every hour, until ctx is done.
func (e *Expiry) Run(ctx context.Context) {
	for task.Sleep(ctx, sweepInterval) {
		if err := e.catalog.Sweep(ctx, time.Now()); err != nil {
			e.log.Debug("expired tokens are not removed yet", "err", err)
		}
	}
}

// Warns reports whether t warrants a warning, because it is in use and expires soon.
func (e *Expiry) Warns(t catalog.Token, now time.Time) bool {
	return expiresSoon(t, now) && (now.Sub(t.Used) < inUseFor || e.usedHere(t.ID()))
}

func expiresSoon(t catalog.Token, now time.Time) bool {
	return t.Kind != catalog.Session && !t.Expired(now) && t.Expired(now.Add(warnBefore))
}

func (e *Expiry) declareMetrics() {
	counts := metric.OnScrape(&e.Set, func() (tokenCounts, bool) { return e.count(time.Now()), true })

	counts.Gauges("modmirror_tokens_valid", "Tokens and sessions that have not expired.", []string{"kind"},
		func(c tokenCounts, emit metric.Emit) {
			for kind, n := range c.valid {
				emit(float64(n), catalog.TokenKind(kind).String())
			}
		})
	counts.Gauges("modmirror_tokens_expiring", "Tokens that were used in the last 14 days and expire within 7 days.",
		[]string{"kind"}, e.emitExpiring)
}

func (e *Expiry) emitExpiring(c tokenCounts, emit metric.Emit) {
	now := time.Now()
	var expiring [len(c.valid)]int
	for _, t := range c.expiringSoon {
		if e.Warns(t, now) {
			expiring[t.Kind]++
		}
	}

	for kind := range catalog.TokenKind(len(expiring)) {
		if kind != catalog.Session {
			emit(float64(expiring[kind]), kind.String())
		}
	}
}

// count returns the token counts, from the cache if they are recent. If the catalog cannot be read,
// it returns the previous counts and drops the error, because the catalog reports damage itself.
func (e *Expiry) count(now time.Time) tokenCounts {
	c := tokenCounts{scannedAt: now, changes: e.catalog.TokenChanges()}
	e.mu.Lock()
	defer e.mu.Unlock()
	if c.changes == e.cached.changes && now.Sub(e.cached.scannedAt) < countCacheTTL {
		return e.cached
	}

	err := e.catalog.EachToken(context.Background(), func(t catalog.Token) {
		if !t.Expired(now) {
			c.valid[t.Kind]++
		}
		if expiresSoon(t, now) {
			t.Read = nil // the patterns can be large, and are not needed
			c.expiringSoon = append(c.expiringSoon, t)
		}
	})
	if err == nil {
		e.cached = c
	}
	return e.cached
}
