package sumdb

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"sync"
	"sync/atomic"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
)

// history tracks a checksum database's tree heads, both committed and pending (verified, but not
// yet committed), and whether it has forked. It uses only the catalog, and never contacts a source.
type history struct {
	*shared
	verifier        note.Verifier
	needsSecond     bool                       // whether the database has a [secondKey]
	headCache       lru.Cache[string, head]    // results of openHead, by signed note
	newestOpened    atomic.Pointer[openedNote] // see [history.committed]
	acknowledged    lru.Cache[tlog.Tree, bool] // forked heads that an operator has acknowledged
	pending         pendingHeads
	uncommittedFork atomic.Pointer[artifact.Fork] // fork evidence that could not be committed yet

	lateNote     atomic.Pointer[head]      // see latenote.go; nil if there is none
	lateNoteMu   sync.Mutex                // held while lateNote and its file are replaced
	signedBefore lru.Cache[sizePair, head] // see [history.bestSigned]
}

func newHistory(common *shared, v note.Verifier) *history {
	return &history{
		shared:       common,
		verifier:     v,
		needsSecond:  secondKey(v) != nil,
		headCache:    lru.New[string, head](headBytes),
		acknowledged: lru.New[tlog.Tree, bool](seenHeadsBytes),
		signedBefore: lru.New[sizePair, head](anchorBytes),
		pending:      pendingHeads{wake: task.NewSignal()},
	}
}

// head is a tree head whose signature is verified.
type head struct {
	tlog.Tree
	note []byte // the note to serve; see [parseHead]
	from string // the source that sent it; empty if it was read from the catalog

	// otherKeys has the key ids of the signatures in note, apart from the first.
	otherKeys []uint32
	// hasSecond is set if one of them is a valid signature by [secondKey]. The rest are unverified.
	hasSecond bool

	// peersLast is set if the peers probably lack the tiles that go with this head.
	peersLast bool
}

// openedNote is a signed note from the catalog, with its head.
type openedNote struct {
	msg  []byte
	head head
}

// openHead is [parseHead] with a cache.
func (hist *history) openHead(msg []byte) (head, error) {
	if h, ok := hist.headCache.Get(string(msg)); ok {
		return h, nil
	}

	h, err := parseHead(hist.verifier, msg)
	if err != nil {
		return head{}, err
	}
	if text := h.note[:bytes.LastIndex(h.note, []byte("\n\n"))+1]; bytes.Count(text, []byte("\n")) > 3 {
		hist.metrics.extraLines.Inc()
		hist.config.Log.Warn("signed tree head has unknown lines", "note", string(text))
	}

	hist.headCache.Put(string(msg), h, int64(len(h.note)), noExpiry)
	return h, nil
}

// committed returns the newest committed head, or an error that matches [fs.ErrNotExist]. Every
// lookup calls it, so it avoids the copy of the note that headCache needs as its key.
func (hist *history) committed(ctx context.Context) (head, error) {
	msg, err := hist.config.Catalog.TreeHead(ctx, hist.name, math.MaxInt64)
	if err != nil {
		return head{}, err
	}

	last := hist.newestOpened.Load()
	if last == nil || !bytes.Equal(last.msg, msg) {
		h, err := hist.openHead(msg)
		if err != nil {
			return head{}, err
		}
		last = &openedNote{msg: msg, head: h}
		hist.newestOpened.Store(last)
	}
	return hist.withLateNote(last.head), nil
}

// committedBelow returns the newest committed head whose tree is smaller than the given size.
func (hist *history) committedBelow(ctx context.Context, below int64) (head, error) {
	msg, err := hist.config.Catalog.TreeHead(ctx, hist.name, below)
	if err != nil {
		return head{}, err
	}

	h, err := hist.openHead(msg)
	return hist.withLateNote(h), err
}

// newest returns the newest verified tree head, even if it is not committed to the catalog yet. If
// no head is committed, the error matches [fs.ErrNotExist].
func (hist *history) newest(ctx context.Context) (head, error) {
	current, err := hist.committed(ctx)
	if err != nil {
		return head{}, err
	}
	if h, ok := hist.pending.newestAbove(current.N); ok {
		return h, nil
	}
	return current, nil
}

// covering returns the newest committed head if it covers the record with the given id, and otherwise
// the newest pending head.
func (hist *history) covering(ctx context.Context, id int64) (h head, isPending bool, err error) {
	waiting, ok := hist.pending.newestAbove(id) // first, because a commit can remove it
	current, err := hist.committed(ctx)
	switch {
	case err != nil || current.N > id:
		return current, false, notFoundAsUnavailable(err)
	case ok:
		return waiting, true, nil
	}

	// A fork clears the pending heads.
	return head{}, false, cmp.Or(hist.frozen(ctx),
		fmt.Errorf("record %d of %s lies beyond the committed tree of %d records; look it up again: %w",
			id, hist.name, current.N, artifact.ErrUnavailable))
}

// isProven reports whether the proof of r is against a committed head.
func (hist *history) isProven(ctx context.Context, r artifact.Record) bool {
	h, err := hist.committedBelow(ctx, r.TreeSize+1)
	return err == nil && h.N == r.TreeSize && r.Check(h.Hash) == nil
}

// anchor returns the newest committed head whose rightmost tiles have since filled up. Lookups
// prefer such a head, because full tiles also suit clients with a newer tree; see "Anchors" in the
// package comment. The bits argument, such as anchorBits, selects how many tile levels must be
// full. If there is no such head, the error matches [fs.ErrNotExist].
func (hist *history) anchor(ctx context.Context, current head, bits uint) (head, error) {
	return hist.committedBelow(ctx, current.N>>bits<<bits)
}

// sync waits until the catalog has caught up with the cluster.
func (hist *history) sync(ctx context.Context) error {
	if hist.config.Sync == nil {
		return nil
	}
	return hist.doFresh(ctx, "sync", syncTimeout, func(ctx context.Context) error {
		defer trace.Begin(ctx, trace.Commit).End()
		return hist.config.Sync(ctx)
	})
}

// proveConsistent proves that the smaller of the two trees is a prefix of the larger. The view v
// must read the larger tree. If the trees contradict each other, it commits the evidence of a fork.
// Any other error says nothing about their consistency.
func (hist *history) proveConsistent(ctx context.Context, trusted, h head, v *view) (tlog.TreeProof, error) {
	if _, ok := hist.acknowledged.Get(h.Tree); ok {
		return nil, acknowledgedForkError(hist.name, h)
	}

	smaller, larger := trusted, h
	if h.N < trusted.N {
		smaller, larger = h, trusted
	}
	if smaller.N == larger.N {
		if smaller.Hash == larger.Hash {
			return nil, nil
		}
		return nil, hist.reportFork(ctx, h, artifact.Fork{Database: hist.name, A: smaller.note, B: larger.note})
	}
	if smaller.N == 0 {
		return nil, nil
	}

	derived, err := tlog.TreeHash(smaller.N, v)
	if err != nil {
		return nil, err
	}
	proof, err := tlog.ProveTree(larger.N, smaller.N, v)
	if err != nil {
		return nil, err
	}
	if err := tlog.CheckTree(proof, larger.N, larger.Hash, smaller.N, derived); err != nil {
		return nil, fmt.Errorf("consistency of %d and %d records of %s: %v: %w",
			smaller.N, larger.N, hist.name, err, artifact.ErrVerification)
	}

	if derived != smaller.Hash {
		fork := artifact.Fork{
			Database: hist.name,
			A:        smaller.note,
			B:        larger.note,
			Derived:  derived,
			Proof:    proof,
		}
		return nil, hist.reportFork(ctx, h, fork)
	}
	return proof, nil
}

// errFrozen is matched by all errors that are returned because a fork has frozen the database.
var errFrozen = fmt.Errorf("frozen by a fork: %w", artifact.ErrUnavailable)

// errAcknowledgedFork means that a tree head belongs to the other branch of a fork that an operator
// has already acknowledged.
var errAcknowledgedFork = fmt.Errorf("which an operator has acknowledged: %w", artifact.ErrVerification)

// checkFrozen is like [DB.Frozen], but first tries again to commit any fork evidence whose commit
// failed earlier.
func (hist *history) checkFrozen(ctx context.Context) error {
	if f := hist.uncommittedFork.Load(); f != nil {
		if err := hist.config.Catalog.CommitFork(ctx, *f); err != nil {
			return fmt.Errorf("%s is %w; the evidence is not committed yet: %v", hist.name, errFrozen, err)
		}
		hist.uncommittedFork.CompareAndSwap(f, nil)
	}
	return hist.frozen(ctx)
}

// Frozen returns an error if a fork has stopped the verification of new records, even if the
// evidence of that fork is not committed yet. It reads only local state.
func (db *DB) Frozen(ctx context.Context) error { return db.history.frozen(ctx) }

func (hist *history) frozen(ctx context.Context) error {
	if f := hist.uncommittedFork.Load(); f != nil {
		return fmt.Errorf("the evidence is not committed yet: %w", frozenError(*f))
	}

	f, err := hist.config.Catalog.Fork(ctx, hist.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return frozenError(f)
}

func frozenError(f artifact.Fork) error {
	return fmt.Errorf("%s signed two histories that contradict each other; nothing new is verified until an operator has removed the source that shows the wrong one and run 'modmirror sumdb ack-fork': %w",
		f.Database, errFrozen)
}

// acknowledgedForkError returns the error for a head from a fork that an operator has acknowledged.
// Once a source has caused this error, its 404 responses are no longer trusted.
func acknowledgedForkError(name string, h head) error {
	return fmt.Errorf("%s shows a tree head of %d records of the other history of %s, %w; remove that source",
		cmp.Or(h.from, "a source"), h.N, name, errAcknowledgedFork)
}

// reportFork commits f, the evidence that h contradicts our history, and returns an error that
// matches errFrozen. It returns a different error if the evidence is invalid, or if an operator has
// already acknowledged h. Only the catalog knows which heads are acknowledged, so the commit is
// always attempted.
func (hist *history) reportFork(ctx context.Context, h head, f artifact.Fork) error {
	// Unverified signatures are no evidence, and would fill the log and the status.
	f.A, f.B = withoutOtherKeys(hist.name, f.A), withoutOtherKeys(hist.name, f.B)
	if err := f.Check(hist.verifier); err != nil {
		return err
	}

	commitErr := hist.config.Catalog.CommitFork(ctx, f)
	if commitErr == nil {
		hist.pending.clear()
		if _, err := hist.config.Catalog.Fork(ctx, hist.name); errors.Is(err, fs.ErrNotExist) {
			hist.acknowledged.Put(h.Tree, true, noCost, noExpiry)
			return acknowledgedForkError(hist.name, h)
		}
	}

	hist.metrics.forks.Inc()
	hist.config.Log.Error("checksum database forked", "source", h.from, "evidence", f.String())
	if commitErr != nil {
		hist.config.Log.Error("evidence of a fork is not committed", "err", commitErr)
		hist.uncommittedFork.Store(&f)
	}
	return frozenError(f)
}
