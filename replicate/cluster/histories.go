package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
	"modmirror/replicate/peer"
)

const (
	// historyReadEvery is how often a node reads the state of a second history on its machines.
	historyReadEvery = time.Second
	// historyJudgeEvery is how often a node with sightings checks its quorum and its catalog.
	historyJudgeEvery = 200 * time.Millisecond
	// firstJudgeEvery is that interval after a start, while requests wait for the verdict.
	firstJudgeEvery = 10 * time.Millisecond
	idleJudgeEvery  = 2 * time.Second // with a quorum and no sighting
	historyTimeout  = 5 * time.Second // of one request or commit
	maxStrangers    = 256
)

// historyWatcher gives [replicate.Histories] the sightings from peers. It reads the history of each
// node of another cluster that it meets, and takes over the sightings of the other members. A
// cluster that has met no such node sends no request for this.
type historyWatcher struct {
	members *Members
	link    *peer.Link
	replica *replicate.Node
	flags   history.Polled // the part that never changes
	drain   time.Duration  // see [Config.DrainDelay]
	log     *slog.Logger

	wake      task.Signal // there is something to read
	unread    atomic.Bool // a signal of wake has not been handled yet
	hasJudged atomic.Bool // the verdict rests on a poll of all members, or on a quorum
	// inService is when the last judgement found this node accepted and with a quorum; nil if none has.
	inService atomic.Pointer[time.Time]

	mu        sync.Mutex
	strangers map[string]bool    // the addresses of other clusters' nodes that are yet to be read
	answers   map[string]answer  // the last answer from each address
	unmerged  map[string]*Status // by member: its last status, if that has news
	merged    map[string]string  // by member: the result of mergeKey after the last merge

	// These fields belong to run.
	refusedBefore, refusedNoted []history.Token
}

func newHistoryWatcher(c Config) *historyWatcher {
	w := &historyWatcher{
		members: c.Members, link: c.Link, replica: c.Replica, drain: c.DrainDelay, log: c.Log,
		flags:     history.Polled{IsTest: c.IsTest, NoBucket: c.NoBucket, Address: c.Link.Self().Address},
		wake:      task.NewSignal(),
		strangers: map[string]bool{},
		answers:   map[string]answer{},
		unmerged:  map[string]*Status{},
		merged:    map[string]string{},
	}

	w.judge()
	w.handle()
	c.Link.OnStranger(w.meet)
	return w
}

// meet notes a node of another cluster.
func (w *historyWatcher) meet(h peer.Hello) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.strangers) >= maxStrangers {
		return
	}

	w.strangers[h.Address] = true
	if w.answers[h.Address].State.Cluster != h.Cluster {
		w.answers[h.Address] = answer{State: history.State{Cluster: h.Cluster}}
		w.notify()
	}
}

// observe handles the status of another member.
func (w *historyWatcher) observe(s *Status) {
	w.mu.Lock()
	defer w.mu.Unlock()

	delete(w.unmerged, s.ID)
	if s.Sightings != "" && w.merged[s.ID] != w.mergeKey(s) {
		w.unmerged[s.ID] = s
		w.notify()
	}
}

func (w *historyWatcher) notify() {
	w.unread.Store(true)
	w.wake.Notify()
}

// mergeKey changes whenever a merge of the member's sightings could have another result.
func (w *historyWatcher) mergeKey(s *Status) string {
	own := w.replica.Histories.Digest()
	return fmt.Sprint(s.Sightings, own, s.OwnedBucket, s.ActiveLeader, w.replica.IsActiveLeader())
}

// isSettled reports whether the verdict covers all that this node has heard. w may be nil.
func (w *historyWatcher) isSettled() bool {
	return w == nil || !w.unread.Load() && w.hasJudged.Load()
}

// run reads second histories until ctx is done.
func (w *historyWatcher) run(ctx context.Context) {
	var g sync.WaitGroup
	defer g.Wait()
	// Reads can wait for lost machines, so the quorum has a loop of its own.
	g.Go(func() {
		for task.Sleep(ctx, w.judgePause()) {
			w.judge()
		}
	})

	for ctx.Err() == nil {
		var round sync.WaitGroup
		round.Go(func() { w.mergeMembers(ctx) })
		w.readStrangers(ctx)
		round.Wait()
		w.unread.Store(len(w.wake) > 0)

		if w.replica.IsActiveLeader() {
			w.commitEnded(ctx)
			w.noteRefusedTokens(ctx)
		}

		select {
		case <-w.wake:
		case <-time.After(historyReadEvery):
		case <-ctx.Done():
		}
	}
}

func (w *historyWatcher) judgePause() time.Duration {
	switch facts := w.replica.Histories.Facts(); {
	case !w.hasJudged.Load():
		return firstJudgeEvery
	case facts.Seen.IsZero() && !facts.Self.NoQuorum && w.inService.Load() != nil:
		return idleJudgeEvery
	}
	return historyJudgeEvery
}

// judge tells [replicate.Histories] how this cluster is.
func (w *historyWatcher) judge() {
	allAsked := w.members.allAsked()
	_, hasLeader := w.members.Leader()
	left := w.replica.Registration.Refusal()
	// One member's word is enough, because a lagging catalog cannot cause these two refusals.
	isRemoved := errors.Is(left, catalog.ErrRemoved) || w.isRefusedAs(peer.Removed)
	isOldImage := w.isRefusedAs(peer.Clone)

	e := w.flags
	e.NoQuorum = left != nil || !hasLeader && !w.replica.Quorum().IsAvailable()
	e.Refused = left != nil || isRemoved || isOldImage || w.members.Refused() != nil
	if allAsked && !e.NoQuorum && !e.Refused {
		w.inService.Store(new(time.Now()))
	} else if last := w.inService.Load(); last != nil && isRemoved {
		e.Draining = time.Since(*last) < idleJudgeEvery+w.drain
	}

	for _, m := range w.members.Others() {
		e.Others = append(e.Others, history.Node{Name: m.Name, Address: m.Address})
	}

	w.replica.Histories.Observe(e)
	w.hasJudged.Store(allAsked || !e.NoQuorum)
}

func (w *historyWatcher) isRefusedAs(class peer.Class) bool {
	return slices.ContainsFunc(w.members.all(), func(s peer.Seen) bool { return peer.ClassOf(s.Err) == class })
}

// readStrangers reads the history of the nodes that this node has met since the last call, and of
// all machines in its sightings.
func (w *historyWatcher) readStrangers(ctx context.Context) {
	w.mu.Lock()
	if len(w.answers) >= maxStrangers {
		clear(w.answers)
	}
	addresses := slices.AppendSeq(w.replica.Histories.Facts().Seen.Addresses(), maps.Keys(w.strangers))
	clear(w.strangers)
	w.mu.Unlock()
	slices.Sort(addresses)

	var g sync.WaitGroup
	for _, address := range slices.Compact(addresses) {
		g.Go(func() { w.readStranger(ctx, address) })
	}
	g.Wait()
}

func (w *historyWatcher) readStranger(ctx context.Context, address string) {
	w.mu.Lock()
	last := w.answers[address]
	w.mu.Unlock()

	a, err := w.ask(ctx, address, last)
	if err != nil {
		w.log.Debug("cannot read the history of a node of another cluster", "address", address, "err", err)
		return
	}

	w.mu.Lock()
	w.answers[address] = a
	w.mu.Unlock()

	histories := w.replica.Histories
	if a.Digest == last.Digest && histories.Facts().Seen.HasPeer(a.State.Cluster) {
		return
	}

	w.judge()
	if self, err := histories.Self(ctx); err == nil { // the catalog reports its own damage
		node := history.Node{Name: a.Name, Address: address}
		histories.Observe(history.PeerSeen{Node: node, ResetFrom: a.ResetFrom, Ours: self, Theirs: a.State})
	}
}

// mergeMembers takes over the sightings of the other members.
func (w *historyWatcher) mergeMembers(ctx context.Context) {
	w.mu.Lock()
	unmerged := w.unmerged
	w.unmerged = map[string]*Status{}
	w.mu.Unlock()

	for _, s := range unmerged {
		theirs, err := w.askSightings(ctx, s)
		if err != nil {
			w.log.Debug("cannot read what a member knows of second histories", "node", s.Name, "err", err)
			continue
		}

		w.judge()
		w.replica.Histories.Observe(history.MemberHeard{
			Seen: theirs, OwnedBucket: s.OwnedBucket, FromLeader: s.ActiveLeader, ToLeader: w.replica.IsActiveLeader(),
		})

		w.mu.Lock()
		w.merged[s.ID] = w.mergeKey(s)
		w.mu.Unlock()
	}
}

// commitEnded commits the decisions that the operator has made on the machines of other histories.
func (w *historyWatcher) commitEnded(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()

	for _, cluster := range w.replica.Histories.Verdict().Ended {
		// After an error, the next round tries again.
		_ = w.replica.Histories.Reject(ctx, cluster, catalog.Audit{
			Actor:  "node " + w.replica.ID(),
			Action: catalog.ActionClusterReject,
			Reason: fmt.Sprintf("cluster %.64q, whose machines have joined this one or are test nodes", cluster),
		})
	}
}

// noteRefusedTokens adds an audit entry when the tokens that a second history has revoked change.
// Edges check their cached tokens again after each entry. It waits for one round, in which the
// other members learn of the change.
func (w *historyWatcher) noteRefusedTokens(ctx context.Context) {
	sameHash := func(a, b history.Token) bool { return a.Hash == b.Hash }
	refused, before := w.replica.Histories.Verdict().Refuse.Tokens, w.refusedBefore
	w.refusedBefore = refused
	if !slices.EqualFunc(refused, before, sameHash) || slices.EqualFunc(refused, w.refusedNoted, sameHash) {
		return
	}
	if len(refused) == 0 {
		w.refusedNoted = nil
		return
	}

	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	err := w.replica.Proposer.Audit(ctx, catalog.Audit{
		Actor:  "node " + w.replica.ID(),
		Action: catalog.ActionClusterCopy,
		Reason: fmt.Sprintf("tokens that a second history has revoked, and that are refused until the operator decides: %d", len(refused)),
	})
	if err == nil { // otherwise the next round tries again
		w.refusedNoted = refused
	}
}
