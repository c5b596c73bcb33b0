package peer

import (
	"cmp"
	"maps"
	"net"
	"sync"
	"time"
)

// logRefusal records in a metric that this node has refused a caller, and logs the refusal at most
// once a minute per host and text. An unauthenticated caller could flood the log by provoking many
// different texts, so at most maxLoggedRefusals lines a minute are logged in total.
func (l *Link) logRefusal(from string, r *Refusal) {
	l.metrics.acceptRefused(r.Class)
	host, _, err := net.SplitHostPort(from)
	if err != nil {
		host = from
	}

	now := time.Now()
	switch {
	// Fresh means that one of the two nodes has no cluster id. That is normal after a restart,
	// since a member does not know its cluster id until it has opened its catalog.
	case r.Class == Fresh:
		l.log.Debug("a node was refused for now", "from", from, "class", string(r.Class), "err", r.Text)
	case l.refusalLogLimit.allow(host+" "+r.Text, now):
		l.log.Warn("a node or program was refused", "from", from, "class", string(r.Class), "err", r.Text)
	case l.refusalLogLimit.full(now) && l.logLimit.allow("refusals", now):
		l.log.Warn("many different callers were refused; further ones of this minute are only counted, in modmirror_peer_refusals_total",
			"from", from, "class", string(r.Class))
	}
}

const maxLoggedRefusals = 30

// logLimiter keeps repeated events from filling the log.
type logLimiter struct {
	limit int // maximum number of distinct messages per minute; default 256

	mu   sync.Mutex
	last map[string]time.Time // when each message was last logged; guarded by mu
}

// allow reports whether to log a message at time t. Each message is allowed once a minute, as long
// as the limit on distinct messages is not reached. If allow returns true, it records the message
// as logged.
func (s *logLimiter) allow(key string, t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last, ok := s.last[key]; ok && t.Sub(last) < time.Minute {
		return false
	}
	if s.fullLocked(t) {
		return false
	}

	if s.last == nil {
		s.last = map[string]time.Time{}
	}
	s.last[key] = t
	return true
}

func (s *logLimiter) full(t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fullLocked(t)
}

// fullLocked reports whether the limit was reached in the minute before t. If s.last is full, it
// first deletes the entries that are older than that. The caller must hold mu.
func (s *logLimiter) fullLocked(t time.Time) bool {
	limit := cmp.Or(s.limit, 256)
	if len(s.last) >= limit {
		maps.DeleteFunc(s.last, func(_ string, last time.Time) bool { return t.Sub(last) >= time.Minute })
	}
	return len(s.last) >= limit
}
