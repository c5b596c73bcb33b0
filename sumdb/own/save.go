package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// With --own-sumdb-bucket, a head is signed only after its records are in the bucket. For example,
// if segment 16 ends at 1205 records and the log has 1207, the signer writes segment 17 with the two
// new records, and then signs the tree of 1207.
//
// In the methods of signer, last is the catalog's row for the name, with its last head, or nil for a
// new name. newest is the newest segment in the bucket. After a change of the catalog, a method
// returns errChanged, and the signer starts again.

const (
	refusalTime = 10 * time.Second // how long a refusal is cached before the bucket is read again
	agreeTime   = 5 * time.Second  // how often an idle signer checks whether any node still has UseBucket
)

// adviceRetire is the advice if a name cannot continue from its bucket.
const adviceRetire = "end the name (modmirror sumdb retire), " + adviceNewName

// bucketState holds the results of a signer's earlier requests to the bucket.
type bucketState struct {
	newest      segment // the newest segment that the signer has read or written
	adopted     int64   // the last segment whose records a takeover has appended
	conditional bool    // the server has passed the test of conditional writes
	noOpenChain bool    // the bucket cannot continue a name that is inherited or unknown
	waited      bool    // awaitOwner has timed out once, and does not wait again

	audited time.Time // when the idle signer last checked the chain

	refusal      error     // the last refusal of save
	refusedAt    time.Time // when it occurred
	refusedEpoch uint64    // the catalog's epoch at that time

	behind     atomic.Bool // another cluster has extended the chain; a new record here would prevent a takeover
	noTakeover atomic.Bool // a takeover is ruled out, so new records need not wait for one
	saved      task.Signal // wakes runRepairs after a head was saved
}

func (s *signer) chain() chain { return chain{s.Bucket, s.key} }

// isBucketDue reports whether the binding of a name must change, or its last head is not saved.
func (s *signer) isBucketDue(last *artifact.OwnName) bool {
	switch {
	case last.Bucket == "":
		return s.UseBucket && last.IsActive() && s.Catalog.CanBind()
	case last.Retired:
		return s.Bucket != nil && !last.Inherited
	}
	// While the nodes have different addresses, only the leader moves an idle name.
	return !last.Saved || s.isBucketOff() || s.isElsewhere(last) && s.Node.IsActiveLeader()
}

// isBucketOff reports whether no node has UseBucket. While the nodes disagree, all use the bucket.
func (s *signer) isBucketOff() bool {
	return s.Bucket != nil && !s.UseBucket && (s.OthersUseBucket == nil || !s.OthersUseBucket())
}

// save writes the records to the bucket, and returns the segment whose tree may be signed. That is
// the zero segment if the name needs no bucket.
func (s *signer) save(ctx context.Context, last *artifact.OwnName, st artifact.OwnState) (segment, error) {
	active := last != nil && last.IsActive()
	wantsBucket := s.UseBucket && (active || !s.noOpenChain)
	if !isBound(last) && !wantsBucket {
		return segment{}, nil
	}

	epoch := s.Catalog.Epoch()
	if s.refusal != nil && s.refusedEpoch == epoch && time.Since(s.refusedAt) < refusalTime {
		return segment{}, s.refusal
	}

	g, err := s.saveNow(ctx, last, st)
	if err == nil {
		s.behind.Store(false)
	}
	if !errors.Is(err, errRefusal) {
		return g, err
	}

	if now, _, _ := s.read(ctx); now != nil && !sameBinding(last, now) {
		return segment{}, errChanged // another signer of this cluster was faster
	}
	if isBound(last) && last.Retired { // this cluster may not end the chain, so it only releases the name
		return segment{}, s.release(ctx, last, last.Segment)
	}

	s.refusal, s.refusedAt, s.refusedEpoch = err, time.Now(), epoch
	if err != errNotOwner {
		s.noTakeover.Store(true)
	}
	return segment{}, err
}

// sameBinding reports whether a name has kept its state and its place in the bucket. old may be nil.
func sameBinding(old, now *artifact.OwnName) bool {
	if old == nil {
		return false
	}
	return now.Segment == old.Segment && now.Bucket == old.Bucket && now.IsActive() == old.IsActive()
}

// saveNow compares the chain with the catalog, and takes the next step: it takes the name over,
// binds or releases it, or extends the chain.
func (s *signer) saveNow(ctx context.Context, last *artifact.OwnName, st artifact.OwnState) (segment, error) {
	if s.isElsewhere(last) {
		return segment{}, s.leave(ctx, last, st)
	}

	newest, err := s.readChain(ctx, last)
	if err != nil {
		return segment{}, err
	}
	if last == nil || last.Inherited {
		return s.takeOver(ctx, last, st, newest)
	}

	// Another cluster may have written the newest segment. If that cluster left no open chain, this
	// one may have kept the name through its witnesses, and may bind it again.
	ended := newest.state == chainOff || newest.state == chainPartial
	handedOver := ended && (last.Bucket == "" || newest.number == last.Segment)
	if newest.number > 0 && newest.cluster != st.Cluster && !handedOver {
		s.behind.Store(isActiveInBucket(last))
		if s.mayTakeBack(ctx, last, newest) {
			return s.takeOver(ctx, last, st, newest)
		}
		return segment{}, refuse("cluster %s has taken over this name in the bucket, after a restore or recovery. "+
			"If that cluster is a trial, stop it and run modmirror bucket take-over. "+
			"Otherwise stop this cluster, and send its clients to that one. If neither works, %s",
			newest.cluster, adviceRetire)
	}

	// The chain may have ended without the catalog knowing it, for example after a crash.
	isFinal := newest.state == chainOff || newest.state == chainRetired
	if isFinal && isBound(last) && newest.number > last.Segment {
		if newest.state == chainRetired && !last.Retired {
			return segment{}, changed(s.Catalog.Retire(ctx, last.Name, "node "+s.Node.ID()))
		}
		return segment{}, s.release(ctx, last, newest.number)
	}

	// The log must contain the chain, and every head that a node has seen.
	err = s.checkPrefix(ctx, newest.to)
	if errors.Is(err, errRefusal) && s.mayTakeBack(ctx, last, newest) {
		return s.takeOver(ctx, last, st, newest) // the data was rolled back
	}
	if err != nil {
		return segment{}, err
	}
	if err := s.checkHistory(ctx, st.Size); err != nil {
		return segment{}, err
	}

	switch {
	case last.Bucket == "" && newest.number == 0 && !s.Catalog.CanBind():
		return segment{}, nil // a rolling upgrade must not stop the heads
	case last.Bucket == "":
		return segment{}, changed(s.Catalog.Bind(ctx, last.Name, s.Bucket.String(), newest.number))
	case last.Retired || s.isBucketOff():
		return segment{}, s.endChain(ctx, last, st, newest)
	case newest.number < last.Segment:
		return segment{}, refuse("the bucket has lost segment %d of own/, and a restored cluster may have written more: "+
			"if no other cluster has this name, %s. Otherwise put the objects back, or %s",
			last.Segment, adviceUnbind, adviceRetire)
	}
	return s.extend(ctx, newest, st, last.Tree.N)
}

// readChain checks that the name can use this node's bucket, and returns the newest segment.
func (s *signer) readChain(ctx context.Context, last *artifact.OwnName) (newest segment, err error) {
	if err := s.checkBucket(last); err != nil {
		return newest, err
	}

	var hint int64
	if isBound(last) {
		hint = last.Segment
	}

	leaving := hint > 0 && last.IsActive() && s.isBucketOff()
	if !s.conditional && !leaving {
		trying, cancel := context.WithTimeout(ctx, signTime)
		defer cancel()
		if s.conditional, err = s.Bucket.IsConditional(trying); err != nil {
			return newest, err
		}
		if !s.conditional {
			return newest, refuse("%v", ErrUnconditional)
		}
	}

	newest, err = s.chain().newest(ctx, max(hint, s.newest.number), s.newest)
	if err == nil {
		s.newest = newest
	}
	return newest, err
}

// checkBucket refuses if the name is bound to a bucket that this node lacks.
func (s *signer) checkBucket(last *artifact.OwnName) error {
	if !isBound(last) || s.isElsewhere(last) {
		return nil
	}

	if s.Bucket == nil || s.Bucket.String() != last.Bucket {
		return refuse("its records must go to %s: start this node with that --bucket; if that bucket is gone for good, %s",
			last.Bucket, adviceUnbind)
	}
	return nil
}

// ErrUnconditional means that the bucket cannot keep two clusters from signing.
var ErrUnconditional = errors.New("--own-sumdb-bucket needs conditional writes (If-None-Match), " +
	"and the server of --bucket ignores the condition, as Ceph 16 does in a bucket with versioning: remove the option, or use another bucket")

// checkPrefix refuses unless the log begins with a tree from the bucket.
func (s *signer) checkPrefix(ctx context.Context, want tlog.Tree) error {
	have, err := s.tree(ctx, want.N)
	if errors.Is(err, fs.ErrNotExist) { // another signer may be ahead of this node
		if err := s.sync(ctx); err != nil {
			return err
		}
		have, err = s.tree(ctx, want.N)
	}

	differs := err == nil && want.N > 0 && have != want
	if differs || errors.Is(err, fs.ErrNotExist) {
		return otherHistory(want)
	}
	return err
}

func otherHistory(saved tlog.Tree) error {
	return refuse("the log does not begin with the %d records in the bucket, so the data was rolled back, or has records "+
		"that were never signed: run modmirror restore with the bucket, or with a backup from before the difference, or %s",
		saved.N, adviceRetire)
}

// extend writes segments after newest, until this cluster has an open one with all records of st.
// signed is the size of the largest head that a client may have.
func (s *signer) extend(ctx context.Context, newest segment, st artifact.OwnState, signed int64) (segment, error) {
	for newest.cluster != st.Cluster || newest.state != chainOpen || newest.to.N < st.Size {
		next, err := s.next(ctx, newest, st.Cluster, st.Size)
		if err != nil {
			return segment{}, err
		}
		next.state = chainOpen
		if next.to.N < signed {
			next.state = chainPartial
		}

		if err := s.chain().create(ctx, next); err != nil {
			return segment{}, fmt.Errorf("write the records to the bucket: %w", err)
		}
		newest, s.newest = next, next
	}

	s.saved.Notify()
	return newest, nil
}

// endChain tells restored clusters that they must not continue the name. Only then may this cluster
// sign without the bucket.
func (s *signer) endChain(ctx context.Context, last *artifact.OwnName, st artifact.OwnState, newest segment) error {
	end, err := s.next(ctx, newest, st.Cluster, 0)
	if err != nil {
		return err
	}

	end.number = max(end.number, last.Segment+1) // the bucket may have lost segments
	end.state = chainOff
	if last.Retired {
		end.state = chainRetired
	}

	if err := s.chain().create(ctx, end); err != nil {
		return fmt.Errorf("note in the bucket that it gets no more records: %w", err)
	}
	return s.release(ctx, last, end.number)
}

func (s *signer) release(ctx context.Context, last *artifact.OwnName, segment int64) error {
	err := s.Catalog.Release(ctx, last.Name, last.Bucket, segment)
	if err == nil && !last.Retired {
		s.Log.Warn("the own checksum database no longer uses the bucket, so a restore cannot continue it from there",
			"name", last.Name)
	}
	return changed(err)
}

// changed turns the success of a command into [errChanged].
func changed(err error) error {
	if err == nil {
		return errChanged
	}
	return err
}
