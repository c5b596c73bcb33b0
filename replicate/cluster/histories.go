package cluster

import (
	"context"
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
	historyTimeout    = 5 * time.Second // of one request or commit
	maxStrangers      = 256
)

// historyWatcher gives [replicate.Histories] the sightings from peers. It reads the history of each
// node of another cluster that it meets, and takes over the sightings of the other members. A
// cluster that has met no such node sends no request for this.
type historyWatcher struct {
	members *Members
	link    *peer.Link
	replica *replicate.Node
	flags   replicate.Situation // the part that never changes
	log     *slog.Logger

	wake      task.Signal // there is something to read
	unread    atomic.Bool // a signal of wake has not been handled yet
	hasJudged atomic.Bool // the verdict rests on a poll of all members, or on a quorum

	mu        sync.Mutex
	strangers map[string]bool   // the addresses of other clusters' nodes that are yet to be read
	answers   map[string]answer // the last answer from each address
	merged    map[string]string // by member: the result of mergeKey after the last merge

	// These fields belong to run.
	refusedBefore, refusedNoted []history.Token
}

func newHistoryWatcher(c Config) *historyWatcher {
	w := &historyWatcher{
		members: c.Members, link: c.Link, replica: c.Replica, log: c.Log,
		flags:     replicate.Situation{IsTest: c.IsTest, NoBucket: c.NoBucket},
		wake:      task.NewSignal(),
		strangers: map[string]bool{},
		answers:   map[string]answer{},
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

	if len(w.strangers) < maxStrangers {
		w.strangers[h.Address] = true
	}
	if w.answers[h.Address].State.Cluster != h.Cluster {
		w.notify()
	}
}

// observe handles the status of another member.
func (w *historyWatcher) observe(s *Status) {
	if s.ActiveLeader && s.OwnedBucket != "" {
		w.replica.Histories.SetOwnedBucket(s.OwnedBucket)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isUnmerged(s) {
		w.notify()
	}
}

func (w *historyWatcher) notify() {
	w.unread.Store(true)
	w.wake.Notify()
}

// isUnmerged reports whether a member may have sightings that this node lacks. The caller holds mu.
func (w *historyWatcher) isUnmerged(s *Status) bool {
	_, own := w.replica.Histories.Seen()
	return s.Sightings != "" && s.Sightings != own && w.merged[s.ID] != w.mergeKey(s, own)
}

// mergeKey changes whenever a merge of the member's sightings could have another result.
func (w *historyWatcher) mergeKey(s *Status, own string) string {
	return fmt.Sprint(s.Sightings, own, s.OwnedBucket, s.ActiveLeader, w.replica.IsActiveLeader())
}

// isSettled reports whether the verdict covers all that this node has heard. w may be nil.
func (w *historyWatcher) isSettled() bool {
	return w == nil || !w.unread.Load() && (w.hasJudged.Load() || w.replica.Histories.Err() == nil)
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
			task.Sleep(ctx, 10*time.Millisecond) // a status reaches the table after observe
		case <-time.After(historyReadEvery):
		case <-ctx.Done():
		}
	}
}

func (w *historyWatcher) judgePause() time.Duration {
	if seen, _ := w.replica.Histories.Seen(); seen.IsZero() {
		return 2 * time.Second
	}
	return historyJudgeEvery
}

// judge tells [replicate.Histories] how this cluster is.
func (w *historyWatcher) judge() {
	allAsked := w.members.allAsked()
	_, hasLeader := w.members.Leader()
	s := w.flags
	s.NoQuorum = !hasLeader && !w.replica.Quorum().IsAvailable()
	for _, m := range w.members.Others() {
		s.Members = append(s.Members, history.Node{Name: m.Name, Address: m.Address})
	}

	w.mu.Lock()
	for _, address := range slices.Sorted(maps.Keys(w.answers)) {
		if w.answers[address].State.Cluster == w.replica.Cluster() {
			s.Rejoined = append(s.Rejoined, address)
		}
	}
	w.mu.Unlock()

	w.replica.Histories.Judge(s)
	w.hasJudged.Store(allAsked || !s.NoQuorum)
}

// readStrangers reads the history of the nodes that this node has met since the last call, and of
// all machines in its sightings.
func (w *historyWatcher) readStrangers(ctx context.Context) {
	seen, _ := w.replica.Histories.Seen()
	var addresses []string
	for _, s := range seen.Peers {
		for _, n := range s.Nodes {
			addresses = append(addresses, n.Address)
		}
	}

	w.mu.Lock()
	// A machine that has rejoined may start another history later.
	maps.DeleteFunc(w.answers, func(address string, a answer) bool {
		return a.State.Cluster == w.replica.Cluster() && !slices.Contains(addresses, address)
	})
	addresses = slices.AppendSeq(addresses, maps.Keys(w.strangers))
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
	if len(w.answers) >= maxStrangers {
		clear(w.answers)
	}
	w.answers[address] = a
	w.mu.Unlock()

	w.judge()
	self, err := w.replica.Histories.Self(ctx)
	if err != nil || a.State.Cluster == self.Cluster || a.State.Cluster == "" {
		return
	}

	// A test node matters only if it was seen before it was declared one.
	seen, _ := w.replica.Histories.Seen()
	i := slices.IndexFunc(seen.Peers, func(s history.Sighting) bool { return s.Cluster == a.State.Cluster })
	if i < 0 && a.State.IsTest || i >= 0 && a.Digest == last.Digest {
		return
	}

	s := history.NewSighting(self, a.State)
	s.Nodes = []history.Node{{Name: a.Name, Address: address}}
	w.replica.Histories.Update(func(all *history.Sightings) { all.AddPeer(s) })
}

// mergeMembers takes over the sightings of the other members.
func (w *historyWatcher) mergeMembers(ctx context.Context) {
	for _, s := range w.members.Reachable() {
		w.mu.Lock()
		isUnmerged := w.isUnmerged(&s)
		w.mu.Unlock()
		if !isUnmerged {
			continue
		}

		theirs, err := w.askSightings(ctx, s)
		if err != nil {
			w.log.Debug("cannot read what a member knows of second histories", "node", s.Name, "err", err)
			continue
		}

		w.judge()
		w.replica.Histories.Update(func(all *history.Sightings) {
			for _, p := range theirs.Peers {
				all.AddPeer(p)
			}
			if w.takesBucketOf(s, all.Bucket, theirs.Bucket) {
				all.Bucket = theirs.Bucket
			}
		})

		_, own := w.replica.Histories.Seen()
		w.mu.Lock()
		w.merged[s.ID] = w.mergeKey(&s, own)
		w.mu.Unlock()
	}
}

// takesBucketOf reports whether a member's sighting in the bucket replaces this node's. Only the
// leader reads the bucket regularly. If it has none, it may just be unable to read the bucket,
// unless it has seen the cluster write there.
func (w *historyWatcher) takesBucketOf(member Status, ours, theirs *history.Sighting) bool {
	if w.replica.IsActiveLeader() {
		return ours == nil && w.replica.Histories.OwnedBucket() == ""
	}
	return member.ActiveLeader && (theirs != nil || member.OwnedBucket != "")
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
		Time:   time.Now(),
		Actor:  "node " + w.replica.ID(),
		Action: catalog.ActionClusterCopy,
		Reason: fmt.Sprintf("tokens that a second history has revoked, and that are refused until the operator decides: %d", len(refused)),
	})
	if err == nil { // otherwise the next round tries again
		w.refusedNoted = refused
	}
}
