package edge

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/remote/rules"
)

// An edge learns of changes by long polling. Each poll says which rules and which [Mark] (position
// in the centre's audit log) the edge has seen. The centre answers when either changes, or after a
// few seconds. For example, revoking a token advances the mark, which ends the current poll.
//
// For each response, the edge:
//
//  1. Verifies the signature, and rejects a response from a node that lags behind the last mark.
//  2. Tells the briefer which modules have changed.
//  3. Hands any new rules to a separate goroutine, which calls [Config.Adopt].
//  4. Rechecks the cached tokens if necessary, and extends their validity.

// An unanswered poll times out after pollWait plus pollSlack, and the next one starts immediately.
// The sum must stay below 10 seconds, the time within which a revocation must reach the edge.
const (
	pollWait    = 6 * time.Second
	shortWait   = 2 * time.Second // replaces pollWait if [Config.CopiesAhead] is set
	pollSlack   = 2 * time.Second
	slowTimeout = 30 * time.Second // timeout of a poll after a failure, long enough for a slow centre
	minPause    = time.Second      // time between the starts of two polls
	maxPause    = 4 * time.Second  // upper bound of the backoff after failed polls
)

// linkState is the state of the link to the centre, as observed by the polls so far.
type linkState struct {
	contact time.Time // when the last signed answer to a poll arrived
	err     error     // the error of the last poll
	logged  string    // the error that was last logged; cleared by a successful poll
	failing time.Time // when the polls began to fail
	// proven is set once the server has proven its identity by signing a poll response. It is
	// cleared if a later poll response lacks a valid signature.
	proven bool
	// slow is how much longer the last poll took than the wait that it requested. It is used to
	// extend the next poll's timeout.
	slow     time.Duration
	mark     Mark      // the latest audit log position that the centre has reported
	oldSince time.Time // when the centre began answering with protocol 1; zero if it uses a newer one
	// polled is the start time of the last poll that the centre answered using protocol 2 or later.
	// The next poll asks which modules have changed since then.
	polled   time.Time
	briefErr error // set while fetching or storing briefings keeps failing

	// newest is the signed metadata of the newest rules received. It is used to reject older rules.
	newest rules.Statement
	// digest is the hash of those rules, and is sent with each poll. Clearing it makes the centre
	// send the rules again.
	digest string
	// behind is the time since which the edge has had rules that it has not applied yet. It is zero
	// if the edge is up to date.
	behind   time.Time
	adoptErr error

	backlog time.Time // when sending the ledger began to fail; zero while it works
}

// offer is a signed set of rules that has been received from the centre but not yet passed to
// [Config.Adopt].
type offer struct {
	signed, body []byte
	key          note.Verifier
}

// Status describes the edge's connection to the centre. Only the Read field can reveal module
// paths.
type Status struct {
	Centre  string    `json:"centre"`           // the centre's URL
	Name    string    `json:"name,omitempty"`   // the name of the edge's token; empty until the centre first responds
	Read    []string  `json:"-"`                // the module patterns that the edge may read; kept across restarts
	Contact time.Time `json:"contact,omitzero"` // when the centre last answered
	Current bool      `json:"current"`          // whether the centre is reachable and its newest rules are applied
	Revoked bool      `json:"revoked,omitempty"`
	Error   string    `json:"error,omitempty"` // the reason why Current is false
	Unsent  int       `json:"unsent"`          // ledger rows that are not sent yet
}

// Status returns the state of the link.
func (c *Client) Status() Status {
	link, known := c.state(), c.tokens.identity()
	s := Status{Centre: c.config.URL, Name: known.Name, Read: known.Read, Contact: link.contact, Revoked: known.Revoked,
		Current: link.works() && link.behind.IsZero()}
	if s.Contact.IsZero() {
		s.Contact = known.Confirmed
	}

	switch {
	case link.err != nil:
		s.Error = artifact.PublicText(link.err, artifact.MaxPlainText)
	case link.adoptErr != nil:
		// The error text could reveal a private module, so it is only logged.
		s.Error = "the centre's newest rules cannot be adopted; see the log"
	case link.briefErr != nil:
		s.Current = false
		s.Error = "the centre's findings about some stored modules are missing; see the log"
	}

	if c.config.Ledger != nil {
		s.Unsent = c.config.Ledger.Unsent()
	}
	return s
}

// Revoked returns [ErrRevoked] if the centre has refused the edge's token. This state persists,
// even across a restart, until the next signed response. Meanwhile the edge must not serve private
// modules.
func (c *Client) Revoked() error {
	if c.tokens.revoked.Load() {
		return ErrRevoked
	}
	return nil
}

func (s linkState) works() bool { return s.err == nil && !s.contact.IsZero() }

func (c *Client) state() linkState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.link
}

func (c *Client) update(change func(*linkState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.link)
}

// runPolls polls the centre until ctx ends.
func (c *Client) runPolls(ctx context.Context) {
	pause := minPause
	for first := true; ; first = false {
		began := time.Now()
		err := c.poll(ctx)
		if ctx.Err() != nil {
			return
		}

		c.notePoll(err)
		if first {
			close(c.tried)
		}

		pause = min(2*pause, maxPause)
		if err == nil {
			pause = minPause
		} else if t, ok := c.config.Transport.(*http.Transport); ok {
			// Reconnect after a failure, because a new connection may reach a different node of the
			// centre.
			t.CloseIdleConnections()
		}

		// Add jitter, so that the edges do not all reconnect at once after an outage.
		jittered := pause/2 + rand.N(pause/2)
		if !artifact.Sleep(ctx, max(jittered-time.Since(began), 0)) {
			return
		}
	}
}

// notePoll records the result of a poll, and logs it if it differs from the last one.
func (c *Client) notePoll(err error) {
	if errors.Is(err, ErrRevoked) {
		c.tokens.suspend()
	}

	last := c.state()
	logged := last.logged
	switch {
	case err == nil:
		logged = ""
	case last.works() && retry.Of(err) != nil: // an isolated transient failure is not worth logging
	default:
		// PublicText omits port numbers, which would make a repeated error look like a new one.
		logged = artifact.PublicText(err, artifact.MaxPlainText)
	}

	c.update(func(s *linkState) {
		s.proven = s.proven && !errors.Is(err, ErrImpostor)
		if err == nil {
			s.contact = time.Now()
		} else if s.err == nil {
			s.failing = time.Now()
		}
		s.err, s.logged = err, logged
	})

	switch {
	case err == nil && (last.logged != "" || last.contact.IsZero()):
		c.config.Log.Info("the centre answers", "centre", c.config.URL, "edge", c.tokens.identity().Name)
	case err != nil && logged != last.logged:
		c.config.Log.Warn("the link to the centre fails", "centre", c.config.URL, "err", err)
	}
}

// poll sends one poll, and handles the rules and revocations in its answer.
func (c *Client) poll(ctx context.Context) error {
	link := c.state()
	q := Poll{Rules: link.digest, Mark: link.mark, Report: c.report(link)}
	timeout := slowTimeout
	if link.works() {
		q.Wait = int(pollWait / time.Second)
		timeout = pollWait + pollSlack + 2*link.slow
	}
	if c.config.CopiesAhead {
		q.Wait = min(q.Wait, int(shortWait/time.Second))
	}

	began := time.Now()
	q.Issuers = c.tokens.issuers().Digest
	if !link.polled.IsZero() {
		q.Changes = (began.Sub(link.polled) + changeSlack).Milliseconds()
	}

	var news News
	due := time.Now().Add(time.Duration(q.Wait) * time.Second)
	p, err := c.call(ctx, PollPath, timeout, q, &news)
	if err != nil {
		return linkError(err)
	}
	c.update(func(s *linkState) {
		s.proven = true
		s.slow = min(max(time.Since(due), 0), slowTimeout)
	})

	if news.Mark.Before(link.mark) {
		return errOlder
	}
	if link.mark.Cluster != "" && link.mark.Cluster != news.Mark.Cluster {
		c.config.Log.Warn("the centre has a new cluster id, so it was restored", "cluster", news.Mark.Cluster)
	}
	c.update(func(s *linkState) { s.mark = news.Mark })
	c.noteProtocol(&news, began)

	if news.Rules != nil {
		st, err := p.open(news.Signed, rules.KindRules, news.Rules)
		if err != nil {
			return err
		}
		if st.Before(link.newest) && st.Digest != link.newest.Digest {
			return cmp.Or(c.confirmTokens(ctx, news, p.keyText), errOlder)
		}
		c.offer(st, offer{news.Signed, news.Rules, p.key})
	}
	return c.confirmTokens(ctx, news, p.keyText)
}

// noteProtocol records which protocol the centre speaks, and handles the fields that protocol 2
// added. A centre that stays on protocol 1 cannot update the OIDC issuers, so they are cleared.
func (c *Client) noteProtocol(news *News, began time.Time) {
	if news.Protocol >= 2 {
		c.update(func(s *linkState) { s.polled, s.oldSince = began, time.Time{} })
		c.briefer.noteChanges(*news)
		return
	}

	c.update(func(s *linkState) { s.oldSince = cmp.Or(s.oldSince, began) })
	if c.state().isOldCentre() && c.tokens.issuers().Digest != "" {
		news.Issuers = &Issuers{}
	}
}

// isOldCentre reports whether the centre has answered with protocol 1 for longer than a rolling
// upgrade takes.
func (s linkState) isOldCentre() bool {
	return !s.oldSince.IsZero() && s.contact.Sub(s.oldSince) > 5*time.Minute
}

// linkError turns err into [artifact.ErrUnavailable], so that callers do not mistake a failure of
// the link for an unknown credential or module.
func linkError(err error) error {
	if errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	return unavailable("%v", err)
}

var errOlder = retry.Mark(unavailable("a node of the centre lacks a change that this edge has seen"))

func (c *Client) report(link linkState) Report {
	r := Report{Instance: c.instance, Version: c.config.Version, Protocol: rules.Protocol,
		Behind: secondsSince(link.behind), Backlog: secondsSince(link.backlog)}
	r.Hits, r.Misses = c.config.Counters()
	return r
}

func secondsSince(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return int64(time.Since(t) / time.Second)
}

// offer queues rules for [Config.Adopt], replacing any that are still waiting.
func (c *Client) offer(st rules.Statement, o offer) {
	c.update(func(s *linkState) {
		s.newest, s.digest = st, hex.EncodeToString(st.Digest[:])
		if s.behind.IsZero() {
			s.behind = time.Now()
		}

		select {
		case <-c.offers:
		default:
		}
		c.offers <- o
	})
}

// adopt passes queued rules to [Config.Adopt] until ctx is done. It runs in its own goroutine, so
// that a slow disk or a feed download cannot delay the polls, which deliver revocations.
func (c *Client) adopt(ctx context.Context) {
	for {
		var o offer
		select {
		case <-ctx.Done():
			return
		case o = <-c.offers:
		}

		err := c.config.Adopt(ctx, o.signed, o.body, o.key)
		c.briefer.woken.Notify()
		if err != nil && ctx.Err() == nil && c.state().adoptErr == nil {
			c.config.Log.Error("cannot adopt the rules of the centre", "err", err)
		}

		c.update(func(s *linkState) {
			s.adoptErr = err
			if err == nil && len(c.offers) == 0 {
				s.behind = time.Time{}
			}
		})
		if err != nil && artifact.Sleep(ctx, time.Second) {
			// Clear the digest, so that the next poll downloads the rules again and Adopt is
			// retried.
			c.update(func(s *linkState) { s.digest = "" })
		}
	}
}
