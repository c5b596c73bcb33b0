package peer

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"modmirror/mirror/base/bounded"
)

// bootstrapState is a node's state in the bootstrap protocol; see form.go for an overview. It is
// shared by [Form] and the HTTP handlers in this file. Its main job is to remember, across
// restarts, the one proposal for a new cluster that this node has accepted.
type bootstrapState struct {
	link   *Link
	file   string // path at which the accepted proposal is saved
	expect int    // number of founders that this node expects; 0 if it only joins

	// mu guards the fields below. It is held while a proposal is written to disk, so that two
	// proposals cannot both be accepted.
	mu           sync.Mutex
	accepted     *record  // the accepted proposal, as saved in the file; nil if there is none
	joined       string   // id of the existing cluster that this node has decided to join, if any
	reachableIDs []string // ids of the nodes that answered the last poll
}

// formState is the answer to GET /v1/form.
type formState struct {
	Hello    Hello     `json:"hello"`
	Ready    bool      `json:"ready"`              // the node has loaded its saved state, so Proposal is reliable
	Expect   int       `json:"expect,omitempty"`   // expected number of founders; 0 if the node will not be one
	Sees     []string  `json:"sees,omitempty"`     // ids of the nodes that answered the node's last poll
	Proposal *Proposal `json:"proposal,omitempty"` // the proposal that the node has accepted
	Formed   bool      `json:"formed,omitempty"`   // all founders have accepted Proposal
	Leader   *Member   `json:"leader,omitempty"`   // the leader of the node's cluster, if known
}

func parseFormState(b []byte) (st formState, err error) {
	err = json.Unmarshal(b, &st)
	if err == nil && st.Proposal != nil {
		err = st.Proposal.check()
	}
	if err == nil && st.Leader != nil {
		err = st.Leader.check()
	}
	if err == nil && st.Formed && st.Proposal == nil {
		err = errors.New("formed without a proposal")
	}
	if err != nil {
		return st, fmt.Errorf("malformed state: %w", err)
	}
	return st, st.Hello.check()
}

const maxFormMessage = 256 << 10

func (l *Link) handleForming() {
	l.handleOpen("GET /v1/form", http.HandlerFunc(l.serveFormState))
	l.handleOpen("POST /v1/form/propose", http.HandlerFunc(l.servePropose))
	l.handleOpen("POST /v1/form/abort", http.HandlerFunc(l.serveAbort))
}

func (l *Link) serveFormState(w http.ResponseWriter, r *http.Request) {
	st := formState{Hello: l.Self()}
	if st.Hello.Cluster != "" && l.config.Leader != nil {
		if m, ok := l.config.Leader(); ok {
			st.Leader = &m
		}
	}
	if f := l.bootstrap.Load(); f != nil {
		f.describe(&st)
	}

	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(st)
}

func (f *bootstrapState) describe(st *formState) {
	f.mu.Lock()
	defer f.mu.Unlock()

	st.Ready = true
	st.Sees = f.reachableIDs
	if f.accepted != nil {
		p := f.accepted.Proposal
		st.Proposal = &p
		st.Formed = f.accepted.State == stateFormed
	}
	if f.joined == "" && st.Hello.Cluster == "" {
		st.Expect = f.expect
	}
}

func (l *Link) servePropose(w http.ResponseWriter, r *http.Request) {
	var p Proposal
	if err := readJSON(r, &p); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	f := l.bootstrap.Load()
	if f == nil {
		http.Error(w, "this node does not take part in founding a cluster now: it is starting, or has one",
			http.StatusServiceUnavailable)
		return
	}

	if err := f.accept(p, From(r).Node); err != nil {
		code := http.StatusInternalServerError
		if ClassOf(err) != "" {
			code = http.StatusConflict
		}
		http.Error(w, err.Error(), code)
	}
}

// accept accepts a proposal and saves it durably. The node then rejects all others until the
// proposer withdraws this one. A *Refusal means that the proposal was rejected. After any other
// error, it may or may not have been saved.
func (f *bootstrapState) accept(p Proposal, from string) error {
	if err := p.check(); err != nil {
		return Refuse(Refused, "the proposal is invalid: %v", err)
	}

	self := f.link.Self()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case p.proposer().ID != from:
		return Refuse(Refused, "only the lowest of the nodes proposes, that is %s and not %s",
			short(p.proposer().ID), short(from))
	case f.accepted != nil && f.accepted.Proposal.equal(p):
		return nil // accepting the same proposal again succeeds, even once the cluster is formed
	case self.Cluster != "":
		return Refuse(Refused, "%v is in cluster %s already: join that", self, short(self.Cluster))
	case f.joined != "":
		return Refuse(Refused, "%v is about to join cluster %s", self, short(f.joined))
	case f.accepted != nil:
		return Refuse(Refused, "%v has accepted another proposal, of node %s for %s, and only that node can take it back",
			self, short(f.accepted.Proposal.proposer().ID), names(f.accepted.Proposal.Servers))
	case p.Expect != f.expect:
		return Refuse(Refused, "%v expects %d nodes, the proposal is for %d: start all with the same --bootstrap-expect",
			self, f.expect, p.Expect)
	case !p.has(self.Node):
		return Refuse(Refused, "the proposal is for %s, and this is %v", names(p.Servers), self)
	}

	return f.save(newRecord(self.Node, stateAccepted, p), "accepted")
}

// save writes r durably, and then passes the name of the step to the test hook. The caller must
// hold mu.
func (f *bootstrapState) save(r record, step string) error {
	if err := writeRecord(f.file, r); err != nil {
		return fmt.Errorf("save the accepted proposal: %w", err)
	}
	f.accepted = &r
	return f.afterStep(step)
}

// afterStep calls the test hook once a step is on disk, so that a test can simulate a crash there.
func (f *bootstrapState) afterStep(step string) error {
	if f.link.config.afterStep == nil {
		return nil
	}
	return f.link.config.afterStep(step)
}

func (l *Link) serveAbort(w http.ResponseWriter, r *http.Request) {
	var p Proposal
	if err := readJSON(r, &p); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if f := l.bootstrap.Load(); f != nil {
		if err := f.release(p.Cluster, From(r).Node, "released"); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
}

// release discards the accepted proposal, if its cluster id and proposer match. This is the only
// way for a node to become free to accept another proposal.
func (f *bootstrapState) release(cluster, proposer, step string) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.accepted == nil || f.accepted.State != stateAccepted {
		return nil
	}
	if p := f.accepted.Proposal; p.Cluster != cluster || p.proposer().ID != proposer {
		return nil
	}

	if err := removeRecord(f.file); err != nil {
		return fmt.Errorf("remove the withdrawn proposal: %w", err)
	}
	f.accepted = nil
	return f.afterStep(step)
}

// acceptOwn saves this node's own proposal for a new cluster as accepted, which must happen before
// the proposal is sent to other nodes. It returns false if the node has already accepted another
// proposal or is joining a cluster.
func (f *bootstrapState) acceptOwn(p Proposal) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.accepted != nil || f.joined != "" {
		return false, nil
	}
	return true, f.save(newRecord(p.proposer().ID, stateAccepted, p), "proposed")
}

// markFormed records that all initial members of the proposed cluster have accepted p, so that the
// cluster now exists. It returns false if p was withdrawn.
func (f *bootstrapState) markFormed(p Proposal) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.accepted == nil || !f.accepted.Proposal.equal(p) {
		return false, nil
	}
	if f.accepted.State == stateFormed {
		return true, nil
	}
	return true, f.save(newRecord(f.accepted.Node, stateFormed, p), "formed")
}

// markJoining records the decision to join an existing cluster. It returns false if the node has
// already accepted a proposal for a new one.
func (f *bootstrapState) markJoining(cluster string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.accepted != nil {
		return false
	}
	f.joined = cluster
	return true
}

func (f *bootstrapState) acceptedRecord() *record {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.accepted // safe to share, because records are immutable
}

func readJSON(r *http.Request, v any) error {
	b, err := bounded.ReadAll(r.Body, maxFormMessage)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}
