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
)

const (
	refusalTime = 10 * time.Second // how long a refusal stands without a new look at the bucket
	agreeTime   = 5 * time.Second  // how often a signer without the option asks about the other nodes
)

// giveUp is the advice if a name cannot continue from its bucket.
const giveUp = "end the name (modmirror sumdb retire), " + newName

// saver is a signer's state of the bucket.
type saver struct {
	newest      segment // as last seen
	adopted     int64   // number of a segment whose records the log has
	conditional bool    // the server has passed the test
	hopeless    bool    // the bucket cannot continue a name that is inherited or unknown
	waited      bool    // the cluster has had its time to get the prefix

	audited time.Time // when the idle signer last looked at the chain

	refusal   error // the last one, with its time and the epoch of the names
	refusedAt time.Time
	refusedIn uint64

	behind  atomic.Bool   // the chain has gone on without this cluster; a new record would rule out a way back
	decided atomic.Bool   // a takeover is ruled out, so other records need not wait
	saved   chan struct{} // has an element after a head was saved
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
	return !last.Saved || s.turnsOff() || s.isElsewhere(last) && s.Node.InOffice()
}

// turnsOff reports whether no node has the option. While nodes disagree, all use the bucket.
func (s *signer) turnsOff() bool {
	return s.Bucket != nil && !s.UseBucket && (s.OthersUseBucket == nil || !s.OthersUseBucket())
}

// save writes the records to the bucket, and returns the segment whose tree may be signed. That is
// the zero segment if the name needs no bucket.
func (s *signer) save(ctx context.Context, last *artifact.OwnName, st artifact.OwnState) (segment, error) {
	active, bound := last != nil && last.IsActive(), last != nil && last.Bucket != ""
	if !bound && (!s.UseBucket || s.hopeless && !active) {
		return segment{}, nil
	}

	epoch := s.Catalog.Epoch()
	if s.refusal != nil && s.refusedIn == epoch && time.Since(s.refusedAt) < refusalTime {
		return segment{}, s.refusal
	}

	g, err := s.saveNow(ctx, last, st)
	if err == nil {
		s.behind.Store(false)
	}
	if !errors.Is(err, errRefusal) {
		return g, err
	}
	if now, _, _ := s.read(ctx); now != nil && (last == nil || now.Segment != last.Segment ||
		now.Bucket != last.Bucket || now.IsActive() != last.IsActive()) {
		return segment{}, errChanged // another signer of this cluster was faster
	}
	if bound && last.Retired { // this cluster has no say in the chain
		return segment{}, s.release(ctx, last, last.Segment)
	}
	s.refusal, s.refusedAt, s.refusedIn = err, time.Now(), epoch
	if err != errNotOwner {
		s.decided.Store(true)
	}
	return segment{}, err
}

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
	// A cluster that kept the name by its witnesses may bind it after another cluster's last segment.
	ended := newest.state == chainOff || newest.state == chainPartial
	handedOver := ended && (last.Bucket == "" || newest.number == last.Segment)
	if newest.number > 0 && newest.cluster != st.Cluster && !handedOver {
		s.behind.Store(last.IsActive() && last.Bucket != "")
		if s.mayTakeBack(ctx, last, newest) {
			return s.takeOver(ctx, last, st, newest)
		}
		return segment{}, refuse("cluster %s has taken over this name in the bucket, after a restore or recovery. "+
			"If that cluster is a trial, stop it and run modmirror bucket take-over. "+
			"Otherwise stop this cluster, and send its clients to that one. If neither works, %s", newest.cluster, giveUp)
	}
	if last.Bucket != "" && newest.number > last.Segment && (newest.state == chainOff || newest.state == chainRetired) {
		if newest.state == chainRetired && !last.Retired {
			return segment{}, changed(s.Catalog.Retire(ctx, last.Name, "node "+s.Node.ID()))
		}
		return segment{}, s.release(ctx, last, newest.number)
	}
	if err := s.checkPrefix(ctx, newest.to); errors.Is(err, errRefusal) && s.mayTakeBack(ctx, last, newest) {
		return s.takeOver(ctx, last, st, newest) // the data was rolled back
	} else if err != nil {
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
	case last.Retired || s.turnsOff():
		return segment{}, s.endChain(ctx, last, st, newest)
	case newest.number < last.Segment:
		return segment{}, refuse("the bucket has lost segment %d of own/, and a restored cluster may have written more: "+
			"if no other cluster has this name, %s. Otherwise put the objects back, or %s", last.Segment, unbind, giveUp)
	}
	return s.extend(ctx, newest, st, last.Tree.N)
}

// readChain returns the newest segment, from a bucket that is fit for the name.
func (s *signer) readChain(ctx context.Context, last *artifact.OwnName) (newest segment, err error) {
	if err := s.checkBucket(last); err != nil {
		return newest, err
	}

	var hint int64
	if last != nil && last.Bucket != "" {
		hint = last.Segment
	}
	if leaving := hint > 0 && last.IsActive() && s.turnsOff(); !s.conditional && !leaving {
		trying, cancel := context.WithTimeout(ctx, signTime)
		defer cancel()
		if s.conditional, err = s.Bucket.IsConditional(trying); err != nil {
			return newest, err
		} else if !s.conditional {
			return newest, refuse("%v", ErrUnconditional)
		}
	}
	if newest, err = s.chain().newest(ctx, max(hint, s.newest.number), s.newest); err == nil {
		s.newest = newest
	}
	return newest, err
}

// checkBucket refuses if the name is bound to a bucket that this node lacks.
func (s *signer) checkBucket(last *artifact.OwnName) error {
	if last != nil && last.Bucket != "" && !s.isElsewhere(last) && (s.Bucket == nil || s.Bucket.String() != last.Bucket) {
		return refuse("its records must go to %s: start this node with that --bucket; if that bucket is gone for good, %s",
			last.Bucket, unbind)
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
	if errors.Is(err, fs.ErrNotExist) || err == nil && want.N > 0 && have != want {
		return otherHistory(want)
	}
	return err
}

func otherHistory(saved tlog.Tree) error {
	return refuse("the log does not begin with the %d records in the bucket, so the data was rolled back, or has records "+
		"that were never signed: run modmirror restore with the bucket, or with a backup from before the difference, or %s", saved.N, giveUp)
}

// extend writes segments after newest, until this cluster has an open one with all records of st.
// Clients may have heads of up to signed records.
func (s *signer) extend(ctx context.Context, newest segment, st artifact.OwnState, signed int64) (segment, error) {
	for newest.cluster != st.Cluster || newest.state != chainOpen || newest.to.N < st.Size {
		next, err := s.next(ctx, newest, st.Cluster, st.Size)
		if err != nil {
			return segment{}, err
		}
		if next.state = chainOpen; next.to.N < signed {
			next.state = chainPartial
		}

		if err := s.chain().create(ctx, next); err != nil {
			return segment{}, fmt.Errorf("write the records to the bucket: %w", err)
		}
		newest, s.newest = next, next
	}
	select {
	case s.saved <- struct{}{}:
	default:
	}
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
	if end.state = chainOff; last.Retired {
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
