package tokens

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/auth"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

const (
	warnBefore = 7 * 24 * time.Hour // how long before its expiry a token causes a warning
	// inUseFor is how long after its last use a token is still considered active. It is long enough
	// to cover jobs that run weekly.
	inUseFor      = 14 * 24 * time.Hour
	sweepInterval = time.Hour
	// maxSweepDelay is how long after its expiry a token in use holds up the sweep.
	maxSweepDelay = 30 * 24 * time.Hour
	// countCacheTTL is how long the token counts are cached if no token changes. Counting is
	// expensive because it reads every token.
	countCacheTTL = time.Minute
)

// AllTokens lists tokens of every kind and deletes expired ones. A replicate.Tokens implements it.
type AllTokens interface {
	Now() time.Time // returns the cluster time
	EachToken(ctx context.Context, f func(catalog.Token)) error
	TokenChanges() uint64
	Sweep(ctx context.Context, now time.Time) error
}

// Expiry warns about active tokens that expire soon or have expired, and deletes expired ones.
type Expiry struct {
	metric.Set // gauges that count valid and expiring tokens

	catalog AllTokens
	access  *auth.Access
	log     *slog.Logger

	mu     sync.Mutex
	cached tokenCounts // guarded by mu
}

// tokenCounts holds the statistics from one scan of all tokens.
type tokenCounts struct {
	scannedAt    time.Time
	changes      uint64
	valid        [catalog.Rotated + 1]int // number of unexpired tokens of each kind
	expiringSoon []catalog.Token          // tokens that have expired, or will within warnBefore
}

// NewExpiry returns an Expiry. It asks access for the uses on this node, since the catalog may not
// have recorded them yet.
func NewExpiry(c AllTokens, access *auth.Access, log *slog.Logger) *Expiry {
	e := &Expiry{catalog: c, access: access, log: log}
	e.declareMetrics()
	return e
}

// Run removes expired tokens every hour, until ctx is done.
func (e *Expiry) Run(ctx context.Context) {
	for task.Sleep(ctx, sweepInterval) {
		isRecent := func(t catalog.Token) bool { return e.catalog.Now().Sub(t.Expires) < maxSweepDelay }
		if slices.ContainsFunc(e.failing(e.catalog.Now()), isRecent) {
			continue // a deleted token can be neither reported nor rotated
		}
		if err := e.catalog.Sweep(ctx, e.catalog.Now()); err != nil {
			e.log.Debug("expired tokens are not removed yet", "err", err)
		}
	}
}

// Warns reports whether t warrants a warning, because it is in use and expires soon. For a CI token,
// the warning outlasts the expiry, because its jobs may not have run since.
func (e *Expiry) Warns(t catalog.Token, now time.Time) bool {
	if t.Expired(now) && t.Kind != catalog.CI || t.Expired(now.Add(-auth.ExpiredInUseFor)) {
		return e.failsJobs(t, now)
	}
	return expiresSoon(t, now) && (now.Sub(t.Used) < inUseFor || e.access.HasUnrecordedUse(t.ID()))
}

// LastUse returns the day on which t was last used, including the uses on this node that the catalog
// has not recorded yet.
func (e *Expiry) LastUse(t catalog.Token) time.Time {
	if e.access.HasUnrecordedUse(t.ID()) {
		return e.catalog.Now().UTC().Truncate(24 * time.Hour)
	}
	return t.Used
}

func expiresSoon(t catalog.Token, now time.Time) bool {
	return t.Kind != catalog.Session && t.Expired(now.Add(warnBefore))
}

// failsJobs reports whether t is an expired secret of a CI token that clients still send.
func (e *Expiry) failsJobs(t catalog.Token, now time.Time) bool {
	isForJobs := t.Kind == catalog.CI || t.Kind == catalog.Rotated
	if !isForJobs || !t.Expired(now) {
		return false
	}

	failedRecently := func(used time.Time) bool { return t.Expired(used) && now.Sub(used) < auth.ExpiredInUseFor }
	return failedRecently(t.Used) || failedRecently(e.access.LastExpiredUse(t.ID()))
}

// failing returns the tokens that fail jobs.
func (e *Expiry) failing(now time.Time) []catalog.Token {
	all := slices.Clone(e.count(now).expiringSoon)
	return slices.DeleteFunc(all, func(t catalog.Token) bool { return !e.failsJobs(t, now) })
}

// Problems adds a problem while clients send an expired CI token. All clients can read the status,
// so it does not name the token.
func (e *Expiry) Problems(_ context.Context, l *problem.List) {
	const find = "see modmirror token list --expiring on this node, and give the jobs "
	for _, t := range e.failing(e.catalog.Now()) {
		if t.Kind == catalog.Rotated { // another rotation would end the secret of the jobs that work
			l.Add(problem.TokenExpired, "the former secret of a CI token has expired, so jobs that still need it get 401",
				find+"the current secret")
		} else {
			l.Add(problem.TokenExpired, "a CI token has expired but is still in use, so jobs that need it get 401",
				find+"the secret from modmirror token rotate")
		}
	}
}

func (e *Expiry) declareMetrics() {
	counts := metric.OnScrape(&e.Set, func() (tokenCounts, bool) { return e.count(e.catalog.Now()), true })

	counts.Gauges("modmirror_tokens_valid", "Tokens and sessions that have not expired.", []string{"kind"},
		func(c tokenCounts, emit metric.Emit) {
			for kind, n := range c.valid {
				emit(float64(n), catalog.TokenKind(kind).String())
			}
		})
	counts.Gauges("modmirror_tokens_expiring",
		"Tokens that were used in the last 14 days and expire within 7 days. A CI token also counts after its expiry.",
		[]string{"kind"}, e.emitExpiring)
}

func (e *Expiry) emitExpiring(c tokenCounts, emit metric.Emit) {
	now := e.catalog.Now()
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
	if c.changes == e.cached.changes && now.Sub(e.cached.scannedAt).Abs() < countCacheTTL {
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
