package edges

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/remote/rules"
)

// An edge learns about changes by long polling: the node holds its request until the tokens or
// rules change, or the wait expires. Successive polls may reach different nodes, so each carries a
// mark, the number of the latest audit entry that the edge has seen. A node that is behind the mark
// waits briefly to catch up, and fails the request rather than return older data.

const (
	maxWait    = 25 * time.Second       // balancers often cut a request after 30 seconds
	watchEvery = 200 * time.Millisecond // how often Run looks for new tokens, new rules and a drain
	markAge    = time.Second            // how long a mark is cached
	markWait   = time.Second            // how long to wait for a change that an edge has seen at another node
)

// marks caches the [edge.Mark] of this node, and wakes the open polls.
type marks struct {
	polled   chan struct{} // closed by the first poll
	onPolled func()

	mu      sync.Mutex
	last    edge.Mark     // guarded by mu
	read    time.Time     // guarded by mu; when the cached mark was loaded
	changes uint64        // guarded by mu; the catalog's count of token changes at that time
	news    chan struct{} // guarded by mu; closed when the open polls must look again
}

func (m *marks) init() {
	m.polled = make(chan struct{})
	m.onPolled = sync.OnceFunc(func() { close(m.polled) })
	m.news = make(chan struct{})
}

// Run wakes the open polls when tokens or rules change, or the node drains, until ctx ends. One
// goroutine watches for all polls.
func (s *Server) Run(ctx context.Context) {
	m := &s.marks
	select {
	case <-m.polled:
	case <-ctx.Done():
		return
	}

	defer m.wakeAll()
	for seen := (rulesState{}); artifact.Sleep(ctx, watchEvery); {
		s.noteChanges(ctx)
		if now := s.rulesNow(ctx); now != seen || s.config.Mirror.Draining() {
			seen = now
			m.wakeAll()
		}
	}
}

// rulesState changes whenever any edge may have news.
type rulesState struct {
	tokens uint64
	rules  [sha256.Size]byte
}

func (s *Server) rulesNow(ctx context.Context) rulesState {
	// The error is ignored here, because each poll reads the rules again and reports it.
	all, _ := s.config.Centre.Rules(ctx, []string{private.All})
	return rulesState{s.config.Replica.Catalog.TokenChanges(), all.Digest}
}

func (m *marks) wakeAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.news)
	m.news = make(chan struct{})
}

// mark returns a mark that is not newer than the tokens of this node, and a channel that is closed
// when there may be news. maxAge bounds the age of a cached mark.
func (s *Server) mark(ctx context.Context, maxAge time.Duration) (edge.Mark, <-chan struct{}, error) {
	m := &s.marks
	m.mu.Lock()
	defer m.mu.Unlock()

	if changes := s.config.Replica.Catalog.TokenChanges(); changes != m.changes || time.Since(m.read) >= maxAge {
		audit, err := s.config.Replica.Catalog.Audits(ctx)
		if err != nil {
			return edge.Mark{}, nil, err
		}
		m.last, m.read, m.changes = edge.Mark{Cluster: s.config.Replica.Cluster()}, time.Now(), changes
		if len(audit) > 0 {
			m.last.Audit = audit[len(audit)-1].Number
		}
	}
	return m.last, m.news, nil
}

// awaitMark is like [Server.mark], but waits briefly for this node to reach the mark that the edge
// has seen.
func (s *Server) awaitMark(ctx context.Context, seen edge.Mark) (edge.Mark, <-chan struct{}, error) {
	mark, woken, err := s.mark(ctx, markAge)
	for limit := time.Now().Add(markWait); err == nil && mark.Before(seen); {
		if time.Now().After(limit) || !artifact.Sleep(ctx, watchEvery) {
			return mark, nil, fmt.Errorf("this node lacks a change that the edge has seen; if the centre's data was "+
				"rolled back, restart the edge with an empty data directory: %w", artifact.ErrUnavailable)
		}
		mark, woken, err = s.mark(ctx, watchEvery)
	}
	return mark, woken, err
}

var errDraining = fmt.Errorf("this node is about to stop: %w", artifact.ErrUnavailable)

// poll answers an [edge.Poll].
func (s *Server) poll(r request) (any, error) {
	var q edge.Poll
	if err := r.decode(&q); err != nil {
		return nil, err
	}
	if !ledger.IsInstance(q.Report.Instance) {
		return nil, artifact.BadRequest("%.40q is not the id of an edge", q.Report.Instance)
	}

	since := time.Now().Add(-time.Duration(q.Changes) * time.Millisecond)
	s.marks.onPolled()
	s.roster.note(r.name(), q.Report, time.Now())

	var have [sha256.Size]byte
	if len(q.Rules) == 2*len(have) {
		// A malformed digest matches no rules, so the edge simply receives the current ones.
		_, _ = hex.Decode(have[:], []byte(q.Rules))
	}
	if err := s.awaitNews(r, q, have); err != nil {
		return nil, err
	}

	ctx := r.Context()
	mark, _, err := s.awaitMark(ctx, q.Mark)
	if err != nil {
		return nil, err
	}
	// Authenticate again, because the edge's token may have been revoked during the wait.
	if _, err := s.config.Access.Reader(r.Request); err != nil {
		return nil, err
	}
	current, err := s.config.Centre.Rules(ctx, r.edge.Read)
	if err != nil {
		return nil, artifact.NotAbsent(err)
	}

	news := edge.News{Name: r.name(), Read: r.edge.Read, Mark: mark, Protocol: rules.Protocol}
	if q.Report.Protocol >= 2 {
		news.Stamp = fmt.Sprintf("%.4x", s.rulesNow(ctx).rules)
		s.addChanges(r, since, &news)
		issuers := issuersFor(s.config.Issuers.Delegations(), r.edge.Read, current.Rules.RequireLogin)
		if issuers.Digest != q.Issuers {
			news.Issuers = &issuers
		}
	}

	if current.Digest != have {
		s.config.Centre.NoteOtherRules()
		news.Rules = current.Body
		news.Signed, err = s.config.Centre.SignRules(ctx, current, r.binding())
	}
	return news, artifact.NotAbsent(err)
}

// awaitNews returns when the rules or the tokens have changed, or the edge's wait is over.
func (s *Server) awaitNews(r request, q edge.Poll, have [sha256.Size]byte) error {
	mark, woken, err := s.awaitMark(r.Context(), q.Mark)
	hasMark := err == nil && mark == q.Mark
	if hasMark && q.Wait > 0 && !s.config.Mirror.Draining() {
		// The caller reads the rules again, and reports an error.
		if current, err := s.config.Centre.Rules(r.Context(), r.edge.Read); err == nil && current.Digest == have {
			select {
			case <-woken:
			case <-r.Context().Done():
			case <-time.After(time.Duration(min(q.Wait, int(maxWait/time.Second))) * time.Second):
			}
		}
	}

	if s.config.Mirror.Draining() && !q.Report.Stopped {
		return errDraining
	}
	return err
}
