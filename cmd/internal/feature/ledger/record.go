package ledger

import (
	"cmp"
	"errors"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/upstream"
)

// Fetched records in the ledger that the client who sent request r has downloaded the zip of m. It
// does not block.
func (s *Recorder) Fetched(r *http.Request, m module.Version, at time.Time) {
	if s.ledger == nil {
		return
	}

	lookup, from := s.clients.lookup, s.senderOfToken(r)
	if entry := s.config.Entries.Of(m.Path); entry != nil && !entry.Public && !entry.Anyone {
		lookup = s.clients.lookupAdmitted
	}

	if client, ok := lookup(r, at); ok {
		s.recordFetch(client, from, m, at)
		return
	}
	s.clients.afterCheck(r, func(client string) { s.recordFetch(client, from, m, at) })
}

// senderOfToken returns the sender of a request that has a credential, or else the zero value. A public
// module needs no login, so [Recorder.authenticated] may not have seen the token.
func (s *Recorder) senderOfToken(r *http.Request) sender {
	if r.Header["Authorization"] == nil {
		return sender{}
	}
	return s.senderOf(r)
}

func (s *Recorder) recordFetch(client string, from sender, m module.Version, at time.Time) {
	if !isEdge(client) {
		s.ledger.Record(client, m, notRefused, s.clusterTime(at))
		s.recordAddress(client, from, at, time.Second)
	}
}

// clusterTime converts a recent reading of this node's clock.
func (s *Recorder) clusterTime(at time.Time) time.Time {
	return s.config.Members.Now().Add(-time.Since(at))
}

// Refused records in the ledger that request r was refused with err, and passes the refusal to
// [Recorder.Announce]. It ignores errors that are not refusals by the policy, a removal or the
// centre. It does not block.
func (s *Recorder) Refused(r *http.Request, err error, at time.Time) {
	m, rule, reason := describeRefusal(r, err)
	if rule == notRefused {
		return
	}
	// The primary mirror records no request under a bare pattern. An edge would show it as public.
	if s.config.Entries.PrimaryMayWithhold(m.Path) {
		return
	}

	from := s.senderOfToken(r)
	record := func(client string) {
		if isEdge(client) {
			return
		}
		if s.ledger != nil {
			s.ledger.Record(client, m, rule, s.clusterTime(at))
			s.recordAddress(client, from, at, time.Second)
		}
		s.Announce(ledger.Refusal{
			Time:    s.clusterTime(at).UTC(),
			Client:  client,
			Module:  m.Path,
			Version: m.Version,
			Rule:    rule,
			Reason:  reason,
		})
	}

	if client, ok := s.clients.lookup(r, at); ok {
		record(client)
		return
	}
	s.clients.afterCheck(r, record)
}

// Identify calls done with the name under which the ledger records the sender of request r. It does
// not block: if the credential must be checked first, another goroutine calls done later.
func (s *Recorder) Identify(r *http.Request, at time.Time, done func(client string)) {
	if client, ok := s.clients.lookup(r, at); ok {
		done(strings.TrimPrefix(client, edgePrefix))
		return
	}
	s.clients.afterCheck(r, func(client string) { done(strings.TrimPrefix(client, edgePrefix)) })
}

// Announce sends a refusal to the receivers configured with --refusals-to. An edge also forwards it
// to its centre. Announce does not block.
func (s *Recorder) Announce(r ledger.Refusal) {
	if s.config.ToCentre != nil {
		s.config.ToCentre(r)
	}

	for _, n := range s.notifiers {
		event := ledger.Refusal{Time: r.Time, Node: s.config.Node, Edge: r.Edge, Client: r.Client, Module: "(private)"}
		// For a private module, omit the rule and the reason as well, because they may name it.
		if !s.config.Private(r.Module) {
			event.Module = r.Module
			event.Version = r.Version
			event.Rule = r.Rule
			event.Reason = r.Reason
		}
		n.Notify(event)
	}
}

// notRefused takes the place of a rule's name for a request that no rule has refused.
const notRefused = ""

// describeRefusal returns the version that err refuses, the name of the rule, and the reason. If
// err is not a refusal, the rule is notRefused.
func describeRefusal(r *http.Request, err error) (m module.Version, rule, reason string) {
	if refusal, ok := errors.AsType[*artifact.PolicyError](err); ok {
		return refusal.Module, cmp.Or(refusal.Rule, "policy"), refusal.Reason
	}
	if removal, ok := errors.AsType[*artifact.RemovedError](err); ok {
		return removal.Module, "removed", removal.Reason
	}
	if m, reason := refusalOfCentre(r, err); reason != "" {
		return m, "centre", reason
	}
	return module.Version{}, notRefused, ""
}

// refusalOfCentre checks whether err is a refusal that this edge relayed from its centre, and if so
// returns the version and the reason. The edge must record such refusals, because the centre leaves
// requests from edges out of its ledger.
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
