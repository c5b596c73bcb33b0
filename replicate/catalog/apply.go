package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
)

// Result is the outcome of one command, for the proposer. Every node computes the same one.
type Result struct {
	Err      error             // nil, or why the command was refused
	Manifest artifact.Manifest // the manifest after a publication, or before a removal
	Listed   string            // the module path whose listing changed, if any
	// Forked is true if the command revealed a fork of a checksum database. The evidence has been
	// stored, either now or by an earlier command.
	Forked    bool
	Peers     bool // the node table changed
	Tokens    bool // a CI token was added, or a token lost rights
	Retention bool // a zip was dropped, or removals, policy, blocks or ownership changed
	// Names is true if the state of one of the cluster's own checksum databases changed (see
	// [Own.Names]).
	Names bool
	// Index is the Raft index at which the command was committed, or 0 if nothing had to be
	// committed.
	Index uint64
}

func refused(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrRefused)...)}
}

func stale(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrStale)...)}
}

func denied(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrPolicy)...)}
}

func frozen(db string) Result {
	return Result{Err: fmt.Errorf("checksum database %s signed two histories and is frozen until the fork is acknowledged: %w",
		db, artifact.ErrUnavailable)}
}

// apply applies one command, deterministically. An error means that this node's catalog could not
// be read or written. A refusal is in the Result.
func (s Tx) apply(c Command) (Result, error) {
	switch c := c.(type) {
	case PublishCommand:
		return s.applyPublish(c.Publication, 0)
	case LoggedCommand:
		return s.ownDB().applyLogged(c.Publication)
	case ListingCommand:
		return s.applyListing(c.Listing)
	case TrustCommand:
		return s.checksums().applyTrust(c.Key)
	case HeadCommand:
		return s.checksums().applyHead(c)
	case ForkCommand:
		return s.checksums().applyFork(c.Fork)
	case AckForkCommand:
		return s.checksums().applyAckFork(c.Database)
	case ClusterCommand:
		return s.applyCluster(c.ID)
	case RegisterCommand:
		return s.applyRegister(c.Peer)
	case ForgetCommand:
		return s.applyForget(c.ID)
	case HoldCommand:
		return s.applyHold(c)
	case AuditCommand:
		return s.applyAudit(c.Audit)
	case LevelCommand:
		return s.applyLevel(c)
	case ClockCommand:
		return s.applyClock(c)
	case RebalanceCommand:
		return s.applyRebalance(c.To)
	case TokenCommand:
		return tokens{s}.applyToken(c.Token)
	case RevokeCommand:
		return tokens{s}.applyRevoke(c)
	case UsedCommand:
		return tokens{s}.applyUsed(c)
	case IssueCommand, RevokeOwnedCommand, RotateCommand, SweepCommand:
		return owned{s}.apply(c)
	case AppendRecordCommand, CatchUpCommand, OwnHeadCommand, RetireCommand,
		OwnBindCommand, OwnReleaseCommand, AdoptCommand:
		return s.ownDB().apply(c)
	case AskCommand:
		return waivers{s}.ask(c)
	case DecideCommand:
		return waivers{s}.decide(c)
	case BucketCommand:
		return s.applyBucket(c)
	case SigningKeyCommand:
		return sites{s}.applyKey(c)
	case AdoptRulesCommand:
		return sites{s}.applyRules(c)
	case BlockCommand:
		return blocks{s}.apply(c)
	case OwnershipCommand:
		return blocks{s}.applyOwnership(c)
	}
	return s.retention().apply(c)
}

// applyPublish verifies a publication and adds it to the catalog. The reclaimed argument is
// explained at [retention.admit].
func (s Tx) applyPublish(p artifact.Publication, reclaimed int64) (Result, error) {
	m := p.Manifest
	if err := checkManifest(m); err != nil {
		return Result{Err: err}, nil
	}
	if res, err := s.checksums().checkRecord(m.Record); err != nil || res.Err != nil {
		return res, err
	}
	return s.add(p, reclaimed)
}

// add commits the new parts of p, whose record the caller has checked. For the first publication
// of a private version, it also appends the record to the own log.
func (s Tx) add(p artifact.Publication, reclaimed int64) (Result, error) {
	m := p.Manifest
	if res, err := s.retention().admit(m, reclaimed); err != nil || res.Err != nil {
		return res, err
	}

	lookup := func(d artifact.Digest) ([]byte, bool, error) {
		row, ok, err := s.inline(d)
		return row.data, ok, err
	}
	if bad, err := checkParts(p, lookup); err != nil || bad != nil {
		return Result{Err: bad}, err
	}

	key := moduleKey(m.Module)
	old, ok, err := s.manifest(key)
	if err != nil {
		return Result{}, err
	}

	merged := m
	if ok {
		merged, err = old.Merge(m)
		if errors.Is(err, artifact.ErrConflict) {
			return Result{Err: err, Manifest: old.Manifest}, s.putConflict(key, old.Manifest, m)
		}
		if err != nil {
			return Result{Err: err}, nil
		}
		if sameParts(merged, old.Manifest) {
			return Result{Manifest: old.Manifest}, nil
		}
	} else if res, err := s.ownDB().admit(m); err != nil || res.Err != nil {
		return res, err
	}

	if merged.Record.IsOwn() && merged.Record.TreeSize == 0 {
		if merged.Record, err = s.ownDB().logPrivate(merged); err != nil {
			return Result{}, err
		}
	}

	seq, err := s.putManifest(merged, !ok)
	if err != nil {
		return Result{}, err
	}
	if p.Info != nil && merged.Info == m.Info {
		err = s.putInline(m.Info.Digest, seq, p.Info)
	}
	if p.Mod != nil && merged.Mod == m.Mod {
		err = errors.Join(err, s.putInline(m.Mod.Digest, seq, p.Mod))
	}
	return Result{Manifest: merged}, err
}

func sameParts(m, n artifact.Manifest) bool {
	return m.Info == n.Info && m.Mod == n.Mod && m.Zip == n.Zip
}

// checkRecord checks the proof of r against the committed head of size r.TreeSize.
func (s checksums) checkRecord(r artifact.Record) (Result, error) {
	if r.IsOwn() {
		return s.tx.ownDB().checkLogged(r)
	}
	if v, bad, err := s.trusted(r.Database); v == nil {
		return Result{Err: bad}, err
	}
	if _, isFrozen, err := s.frozen(r.Database); err != nil || isFrozen {
		return frozen(r.Database), err
	}

	head, ok, err := s.head(r.Database, r.TreeSize)
	if err != nil {
		return Result{}, err
	}
	if !ok {
		return refused("record %d of %s refers to a tree of %d records, whose head is not committed",
			r.ID, r.Database, r.TreeSize), nil
	}
	return Result{Err: r.Check(head.Hash)}, nil
}

// maxConflicts is the maximum number of conflicts recorded for one module version.
const maxConflicts = 16

// putConflict permanently records a committed manifest and the refused manifest that contradicts
// it. A conflict that is already recorded is not stored again.
func (s Tx) putConflict(key []byte, committed, refused artifact.Manifest) error {
	a, err := committed.AppendBinary(nil)
	if err != nil {
		return err
	}
	b, err := refused.AppendBinary(nil)
	if err != nil {
		return err
	}

	prefix := append(bytes.Clone(key), 0)
	sum := sha256.Sum256(b)
	id := append(bytes.Clone(prefix), sum[:]...)
	if s.bucket(bucketConflicts).Get(id) != nil {
		return nil
	}

	n := 0
	for range withPrefix(s.bucket(bucketConflicts), prefix) {
		n++
	}
	if n >= maxConflicts {
		return nil
	}

	if err := s.bucket(bucketConflicts).Put(id, artifact.AppendString(artifact.AppendString(nil, a), b)); err != nil {
		return err
	}
	return s.increment(keyConflicts)
}

func (s Tx) applyListing(l artifact.Listing) (Result, error) {
	if err := checkListing(l); err != nil {
		return Result{Err: err}, nil
	}

	old, _, err := s.listing(l.Path)
	if err != nil {
		return Result{}, err
	}
	merged, changed := mergeListing(old, l)
	if !changed {
		return Result{}, nil
	}

	v, err := appendListing(nil, merged)
	if err != nil {
		return Result{Err: err}, nil
	}

	s.modules.begin(l.Path)
	return Result{Listed: l.Path}, s.bucket(bucketListings).Put([]byte(l.Path), v)
}

func (s checksums) applyTrust(key string) (Result, error) {
	name, err := DatabaseOf(key)
	if err != nil {
		return Result{Err: err}, nil
	}
	if own, _, err := s.tx.ownDB().name(name); err != nil || own.Name != "" {
		return refused("%s is the cluster's own checksum database: remove it from --sumdb", name), err
	}

	b := s.tx.bucket(bucketKeys)
	if have := b.Get([]byte(name)); have != nil {
		if string(have) == key {
			return Result{}, nil
		}
		return refused("checksum database %s is trusted by the key %s, not by %s", name, have, key), nil
	}
	return Result{}, b.Put([]byte(name), []byte(key))
}

func (s checksums) applyHead(c HeadCommand) (Result, error) {
	v, bad, err := s.trusted(c.Database)
	if v == nil {
		return Result{Err: bad}, err
	}
	tree, err := artifact.OpenTreeHead(v, c.Note)
	if err != nil {
		return Result{Err: err}, nil
	}

	known, ok, err := s.head(c.Database, tree.N)
	if err != nil {
		return Result{}, err
	}
	if ok && known.Hash == tree.Hash {
		return Result{}, nil
	}
	if ok { // two heads of the same size have different roots
		f := artifact.Fork{Database: c.Database, A: bytes.Clone(known.note), B: c.Note}
		res := Result{Err: fmt.Errorf("%v: %w", f, artifact.ErrRefused), Forked: true}
		return res, s.putFork(f, known.Tree, tree)
	}

	if _, isFrozen, err := s.frozen(c.Database); err != nil || isFrozen {
		return frozen(c.Database), err
	}
	last, ok, err := s.last(c.Database)
	if err != nil {
		return Result{}, err
	}
	if err := checkAdvance(c, tree, last, ok); err != nil {
		return Result{Err: err}, nil
	}

	stamp, err := s.headStamp(c.Database, tree.N)
	if err != nil {
		return Result{}, err
	}
	return Result{}, s.putHead(c.Database, headRow{tree, stamp, c.Note})
}

// checkAdvance returns an error unless the new tree is consistent with last, the newest head.
func checkAdvance(c HeadCommand, tree tlog.Tree, last headRow, hasLast bool) error {
	if tree.N == 0 {
		return fmt.Errorf("tree head of %s without any record: %w", c.Database, artifact.ErrRefused)
	}

	if !hasLast {
		if c.Base != 0 {
			return fmt.Errorf("tree head of %s builds on %d records, but none is committed: %w",
				c.Database, c.Base, artifact.ErrStale)
		}
		if len(c.Proof) != 0 {
			return fmt.Errorf("first tree head of %s must not have a consistency proof: %w",
				c.Database, artifact.ErrRefused)
		}
		return nil
	}

	if c.Base != last.N {
		return fmt.Errorf("tree head of %s builds on %d records, but the newest committed one has %d: %w",
			c.Database, c.Base, last.N, artifact.ErrStale)
	}
	older, newer := last.Tree, tree
	if tree.N < last.N {
		older, newer = tree, last.Tree
	}
	if err := tlog.CheckTree(c.Proof, newer.N, newer.Hash, older.N, older.Hash); err != nil {
		return fmt.Errorf("tree head of %s with %d records and root %v is not proven consistent with the committed one with %d records and root %v: %v: %w",
			c.Database, tree.N, tree.Hash, last.N, last.Hash, err, artifact.ErrRefused)
	}
	return nil
}

// maxForks limits how many unacknowledged forks are stored per checksum database. A single one is
// enough to stop new records from being accepted.
const maxForks = 4

func (s checksums) applyFork(f artifact.Fork) (Result, error) {
	v, bad, err := s.trusted(f.Database)
	if v == nil {
		return Result{Err: bad}, err
	}
	if err := f.Check(v); err != nil {
		return Result{Err: err}, nil
	}

	a, errA := artifact.OpenTreeHead(v, f.A)
	b, errB := artifact.OpenTreeHead(v, f.B)
	if err := errors.Join(errA, errB); err != nil {
		return Result{Err: err}, nil
	}
	return Result{Forked: true}, s.putFork(f, a, b)
}

// putFork stores f as evidence that trees a and b contradict each other, which freezes the checksum
// database. It does nothing if an operator has already acknowledged a fork with the same
// uncommitted head, even one that involved a different committed head. A new head from the forked
// history does freeze the database again.
func (s checksums) putFork(f artifact.Fork, a, b tlog.Tree) error {
	if a.N == b.N && bytes.Compare(a.Hash[:], b.Hash[:]) > 0 {
		a, b = b, a
	}
	sum := sha256.Sum256(append(tlog.FormatTree(a), tlog.FormatTree(b)...))
	key := append(headPrefix(f.Database), sum[:]...)
	if s.tx.bucket(bucketForks).Get(key) != nil {
		return nil
	}
	if known, err := s.acknowledged(f.Database, a, b); err != nil || known {
		return err
	}

	open := 0
	err := s.forks(f.Database, func(_ []byte, row forkRow) error {
		if !row.acked {
			open++
		}
		return nil
	})
	if err != nil || open >= maxForks {
		return err
	}

	v, err := appendFork([]byte{0}, f)
	if err != nil {
		return err
	}
	return s.tx.bucket(bucketForks).Put(key, v)
}

// acknowledged reports whether an operator has already dealt with the conflict between trees a and
// b. That is the case if one tree is committed and the other appears in a fork that the operator
// has acknowledged.
func (s checksums) acknowledged(db string, a, b tlog.Tree) (bool, error) {
	other, ok, err := s.otherHistory(db, a, b)
	if err != nil || !ok {
		return false, err
	}
	v, err := s.verifier(db)
	if err != nil {
		return false, err
	}

	known := false
	err = s.forks(db, func(_ []byte, row forkRow) error {
		for _, msg := range [][]byte{row.A, row.B} {
			tree, err := artifact.OpenTreeHead(v, msg)
			if err != nil {
				return fmt.Errorf("evidence of a fork of %s: %w", db, err)
			}
			if row.acked && tree == other {
				known = true
			}
		}
		return nil
	})
	return known, err
}

// otherHistory returns whichever of the two trees has no committed head. ok is false if both or
// neither are committed.
func (s checksums) otherHistory(db string, a, b tlog.Tree) (other tlog.Tree, ok bool, err error) {
	headA, okA, errA := s.head(db, a.N)
	headB, okB, errB := s.head(db, b.N)
	committedA := okA && headA.Tree == a
	committedB := okB && headB.Tree == b

	other = a
	if committedA {
		other = b
	}
	return other, committedA != committedB, errors.Join(errA, errB)
}

func (s checksums) applyAckFork(db string) (Result, error) {
	acks := map[string][]byte{}
	err := s.forks(db, func(k []byte, row forkRow) error {
		if row.acked {
			return nil
		}
		v, err := appendFork([]byte{1}, row.Fork)
		acks[string(k)] = v
		return err
	})
	if err != nil {
		return Result{}, err
	}
	if len(acks) == 0 {
		return Result{Err: fmt.Errorf("fork of %q: %w", db, fs.ErrNotExist)}, nil
	}

	for k, v := range acks {
		if err := s.tx.bucket(bucketForks).Put([]byte(k), v); err != nil {
			return Result{}, err
		}
	}
	return Result{}, nil
}

// maxCluster is the maximum length of a cluster ID.
const maxCluster = 256

func (s Tx) applyCluster(id string) (Result, error) {
	have := s.Cluster()
	renames := have != "" && have != id
	if renames || id == "" || len(id) > maxCluster {
		return refused("cluster %q cannot become %q", have, id), nil
	}
	return Result{}, s.bucket(bucketConfig).Put(keyCluster, []byte(id))
}

// Apply applies entries in one transaction, together with the resulting index, term and
// configuration. It sets out[i] to a []Result with one element per command, unless entry i was
// applied before. If an entry cannot be parsed, Apply applies nothing and returns an error.
func (c *DB) Apply(logs []*raft.Log, out []any) error {
	err := c.Update(func(s Tx) error { return s.ApplyLogs(logs, out) })
	if err == nil {
		c.countChanges(out)
	}
	return err
}

// ApplyLogs is [DB.Apply] within a transaction. It returns ErrNoChange if no entry is new.
func (s Tx) ApplyLogs(logs []*raft.Log, out []any) error {
	index, term := s.Applied()
	before := index
	for i, l := range logs {
		if l.Index <= index {
			continue
		}

		index, term = l.Index, l.Term
		switch l.Type {
		case raft.LogConfiguration:
			if err := s.setMembers(l.Index, l.Data); err != nil {
				return err
			}
		case raft.LogCommand:
			cmds, err := ParseEntry(l.Data)
			if err != nil {
				return fmt.Errorf("log entry %d: %w", l.Index, err)
			}

			results := make([]Result, len(cmds))
			for j, c := range cmds {
				if results[j], err = s.apply(c); err != nil {
					return fmt.Errorf("log entry %d: %w", l.Index, err)
				}
			}
			out[i] = results
		}
	}

	if index == before {
		return ErrNoChange
	}
	if err := s.setApplied(index, term); err != nil {
		return err
	}
	fault.Point(fault.ApplyWritten)
	return nil
}
