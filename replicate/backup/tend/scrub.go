package tend

import (
	"context"
	"errors"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// A scrub has three steps. It reads the backup of the catalog. It lists blobs/, and compares names
// and sizes with the catalog. Then it reads a sample of the blobs in full. A large bucket is listed
// in parts, and the position is saved after each part, so that another leader can continue.
//
// A scheduled scrub pauses between its requests. A scrub runs at full speed if an operator asks for
// it, or if a probe (a periodic check of one random blob) has found that blob missing.

const (
	firstScrub  = 10 * time.Minute // a new leader waits this long before a scheduled scrub
	namesInPage = 1000             // the number of names that one list request returns
	sampleBlobs = 1000             // maximum number of blobs that one scrub reads in full
	sampleBytes = 1 << 30          // a scrub stops reading blobs after this many bytes
	probeEvery  = time.Minute
	maxPause    = 20 * time.Second // the longest pause between two requests of a scheduled scrub
	maxRepeat   = time.Hour        // the longest wait before a requested scrub that has failed is repeated
)

// namesInPart is the number of objects that a scrub lists before comparing them with the catalog.
// Each one takes 8 bytes of memory.
const namesInPart = 1 << 18

// AskScrub starts a full-speed scrub on this node, unless one is already running. If start is
// false, it cancels that scrub instead.
func (mt *Maintainer) AskScrub(start bool) {
	mt.mu.Lock()
	defer mt.mu.Unlock()
	wasRunning := mt.scrubRequested.Swap(start)
	if start && !wasRunning {
		mt.scrubStatus = Status{Done: mt.scrubStatus.Done}
	}

	mt.isRepeat = false
	if !start {
		mt.failures[jobManualScrub] = failure{}
	}
}

// repeatManualScrub requests a failed scrub again, so that its problem ends with its cause. The
// delay doubles with each failure.
func (mt *Maintainer) repeatManualScrub() {
	mt.mu.Lock()
	defer mt.mu.Unlock()

	f := mt.failures[jobManualScrub]
	delay := min(max(f.last.Sub(f.since), failingLimit), maxRepeat)
	if f.err != nil && time.Since(f.last) >= delay && !mt.scrubRequested.Swap(true) {
		mt.isRepeat = true
	}
}

// runScrubs runs a scrub whenever an operator requests one. On the leader, it also runs the
// scheduled scrubs.
func (mt *Maintainer) runScrubs(ctx context.Context) {
	due := schedule{at: time.Now().Add(firstScrub)}
	probe := schedule{at: time.Now().Add(probeEvery)}
	// early is set when the spot check by [Maintainer.probe] finds a blob missing, and stays set
	// until a scrub succeeds.
	early := false

	for task.Sleep(ctx, tick) {
		if probe.isDue() && mt.config.ScrubEvery > 0 && mt.config.Replica.IsActiveLeader() {
			probe.next(probeEvery, nil)
			if mt.probe(ctx) && !early {
				due = schedule{} // the zero schedule is due immediately
				early = true
			}
		}

		mt.repeatManualScrub()
		switch {
		case mt.scrubRequested.Load():
			mt.runManualScrub(ctx)
		case mt.config.ScrubEvery == 0 || !mt.config.Replica.IsActiveLeader():
			due = schedule{at: time.Now().Add(firstScrub)}
			mt.recordResult(jobScrub, nil)
		case due.isDue():
			s := &scrub{Maintainer: mt, early: early, partSize: namesInPart, sampleSize: sampleBlobs}
			err := s.run(ctx)
			early = early && err != nil
			due.next(time.Until(s.state.Done.Add(mt.config.ScrubEvery)), err)
			mt.recordScrub(ctx, jobScrub, err)
		}
	}
}

// runManualScrub runs the scrub that an operator has asked for.
func (mt *Maintainer) runManualScrub(ctx context.Context) {
	s := &scrub{Maintainer: mt, manual: true, partSize: namesInPart, sampleSize: sampleBlobs}
	err := s.run(ctx)

	mt.mu.Lock()
	isWatched := !mt.isRepeat
	mt.mu.Unlock()
	if err == nil && isWatched { // the warning about a loss stays until an operator has seen a result
		err = mt.config.NoteCheck(ctx)
	}

	mt.recordScrub(ctx, jobManualScrub, err)
	if err != nil {
		mt.updateStatus(func(st *Status) { st.Error = err.Error() })
	}
	mt.scrubRequested.Store(false)
}

// probe picks a random blob that the catalog records as uploaded, and reports whether the bucket
// has lost it. One blob is enough, because an accident, such as a misconfigured S3 lifecycle rule,
// usually deletes many at once.
func (mt *Maintainer) probe(ctx context.Context) (lost bool) {
	c := mt.config
	progress, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	if err != nil || progress.Seq == 0 {
		return false
	}

	for change, err := range c.Replica.Catalog.Changes(ctx, rand.N(progress.Seq)) {
		if err != nil || change.Seq >= progress.Seq {
			break
		}
		if refs := catalog.BlobRefs(change.Manifest); len(refs) > 0 && progress.Confirmed(change.Seq) {
			_, err := c.Bucket.Stat(ctx, bucket.BlobName(refs[0].Digest))
			return isLost(err) || errors.Is(err, bucket.ErrArchived)
		}
	}
	return false
}

// A scrub is one comparison of the bucket with the catalog.
type scrub struct {
	*Maintainer
	manual     bool // an operator has asked for this scrub
	early      bool // started ahead of schedule because a probe found a missing blob
	partSize   int  // number of object names to compare per pass over the catalog
	sampleSize int  // the number of blobs to read in full

	state state
	pause time.Duration // the pause between two requests
	seed  maphash.Seed

	readErr error // error from reading a single blob; returned once the remaining blobs are checked
}

// run scrubs the bucket. A scheduled scrub is skipped if the last one is more recent than
// ScrubEvery.
func (s *scrub) run(ctx context.Context) (err error) {
	if s.state, err = s.load(ctx, scrubState); err != nil {
		return err
	}

	age := time.Since(s.state.Done)
	isRecent := age >= 0 && age < s.config.ScrubEvery
	if isRecent && !s.manual && !s.early {
		s.updateStatus(func(st *Status) { st.Done = s.state.Done })
		return nil
	}

	s.updateStatus(func(st *Status) { *st = Status{Done: s.state.Done} })
	if s.manual || s.early {
		s.state.Listed = ""
	} else {
		// Spread the requests over half of ScrubEvery.
		changes, _ := s.config.Replica.Catalog.Root()
		requests := changes/namesInPage + sampleBlobs
		s.pause = min(maxPause, s.config.ScrubEvery/time.Duration(2*requests))
	}

	if err := s.checkOwner(ctx); err != nil {
		return err
	}
	s.endOutage()

	brokenBase, err := s.checkCatalog(ctx)
	if err != nil {
		return err
	}

	s.seed = maphash.MakeSeed()
	for {
		if err := s.comparePart(ctx); err != nil {
			return err
		}
		if s.state.Listed == "" {
			break
		}
		if err := s.save(ctx, scrubState, s.state); err != nil {
			return err
		}
	}

	if err := s.readSample(ctx); err != nil {
		return err
	}
	if s.readErr != nil {
		return s.readErr
	}

	// The end of a manual scrub clears the warning about the loss.
	if brokenBase != "" && s.manual {
		if err := continuous.AwaitRepair(ctx, s.config.Bucket, brokenBase); err != nil {
			return err
		}
	}

	s.state.Done = time.Now().UTC()
	if err := s.save(ctx, scrubState, s.state); err != nil {
		return err
	}
	s.updateStatus(func(st *Status) { st.Done, st.Complete = s.state.Done, true })
	s.recordResult(jobScrub, nil)
	s.recordResult(jobManualScrub, nil)
	return nil
}

// checkCatalog checks the objects in log/ and catalog/; see [continuous.Cluster.CheckLatest].
func (s *scrub) checkCatalog(ctx context.Context) (brokenBase string, err error) {
	gaps, err := continuous.CountGaps(ctx, s.config.Bucket)
	if err != nil {
		return "", err
	}

	brokenBase, err = s.config.CheckLatest(ctx, s.source())
	s.updateStatus(func(st *Status) { st.LostHistory = gaps > 0 || brokenBase != "" })
	return brokenBase, err
}

// source returns the bucket for downloads. They are slowed unless an operator or a repair waits.
func (s *scrub) source() bucket.Store {
	if s.manual || s.early || s.config.Pace == nil {
		return s.config.Bucket
	}

	// A requested scrub begins only after the download of the scheduled one has ended.
	return pacedStore{Store: s.config.Bucket, pace: func(ctx context.Context, n int) error {
		if s.scrubRequested.Load() {
			return nil
		}
		return s.config.Pace(ctx, n)
	}}
}

// wait pauses between bucket requests. It returns errInterrupted if the scrub should stop.
func (s *scrub) wait(ctx context.Context) error {
	for left := s.pause; ; left -= tick {
		// The two flags differ if an operator has canceled this scrub, or has requested a
		// full-speed scrub while a scheduled one is running.
		requestChanged := s.manual != s.scrubRequested.Load()
		lostLeadership := !s.manual && !s.config.Replica.IsActiveLeader()
		if requestChanged || lostLeadership || ctx.Err() != nil {
			return errInterrupted
		}
		if left <= 0 {
			return nil
		}
		task.Sleep(ctx, min(left, tick))
	}
}

// comparePart lists the next batch of objects in the bucket and compares it with the catalog. It
// sets s.state.Listed to the name after which to resume, or to "" if the listing is complete.
func (s *scrub) comparePart(ctx context.Context) error {
	c := s.config
	// Read the progress before listing. A blob uploaded during the listing may not appear in it,
	// and must not be reported as lost.
	progress, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	if err != nil {
		return err
	}
	listed, err := s.list(ctx)
	if err != nil {
		return err
	}

	var lost []int64
	for change, err := range c.Replica.Catalog.Changes(ctx, 0) {
		if err != nil {
			return err
		}
		lacks := func(ref artifact.Ref) bool { return listed.covers(ref) && !listed.has(ref) }
		if progress.Confirmed(change.Seq) && slices.ContainsFunc(catalog.BlobRefs(change.Manifest), lacks) {
			lost = append(lost, change.Seq)
		}
	}
	if err := s.reportLost(ctx, lost...); err != nil {
		return err
	}

	// Find zips that were dropped from the catalog but are still in the bucket. Record the lowest
	// seq among them, so that the eraser goes back and deletes them.
	for z, err := range c.Replica.Retention.Dropped(ctx) {
		if err != nil {
			return err
		}
		remains := listed.has(z.Ref) || listed.has(artifact.Ref{Digest: z.Ref.Digest, Size: archivedSize})
		if first := s.leftoverSeq.Load(); remains && (first == nil || z.Seq < *first) {
			s.leftoverSeq.Store(&z.Seq)
		}
	}

	s.state.Listed = listed.last
	return nil
}

// reportLost marks the blobs of these changes as lost, so that the leader uploads them again.
func (s *scrub) reportLost(ctx context.Context, seqs ...int64) error {
	n, err := s.markLost(ctx, seqs)
	s.updateStatus(func(st *Status) { st.Found += n })
	return err
}

// archivedSize replaces the size of an archived blob in a listing, so that it does not count as intact.
const archivedSize = -1

// A listing is the set of blobs found in one range of object names. To save memory, it stores only
// a hash of each blob's digest and size.
type listing struct {
	after, last string // the name range (after, last]; the final range has last == ""
	seed        maphash.Seed
	hashes      []uint64 // sorted
}

func (l *listing) covers(ref artifact.Ref) bool {
	name := bucket.BlobName(ref.Digest)
	return name > l.after && (name <= l.last || l.last == "")
}

func (l *listing) has(ref artifact.Ref) bool {
	_, ok := slices.BinarySearch(l.hashes, maphash.Comparable(l.seed, ref))
	return ok
}

// list lists at most s.partSize objects in blobs/, starting after the name s.state.Listed.
func (s *scrub) list(ctx context.Context) (*listing, error) {
	l := &listing{after: s.state.Listed, seed: s.seed}
	names := 0
	for o, err := range s.config.Bucket.List(ctx, bucket.Blobs, l.after) {
		if err != nil {
			return nil, err
		}
		if d, ok := digestOf(o.Name, bucket.BlobName); ok {
			if o.Archived {
				o.Size = archivedSize
			}
			l.hashes = append(l.hashes, maphash.Comparable(l.seed, artifact.Ref{Digest: d, Size: o.Size}))
			s.updateStatus(func(st *Status) { st.Listed++ })
		}

		names++
		if names == s.partSize {
			l.last = o.Name
			break
		}
		if names%namesInPage == 0 {
			if err := s.wait(ctx); err != nil {
				return nil, err
			}
		}
	}

	slices.Sort(l.hashes)
	return l, nil
}

// readSample downloads and verifies a limited number of uploaded blobs. It resumes where the
// previous scrub stopped, and wraps around to the oldest blob after reaching the newest.
func (s *scrub) readSample(ctx context.Context) error {
	c := s.config
	progress, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	if err != nil {
		return err
	}

	blobs, bytes := 0, int64(0)
	ranges := []struct{ from, to int64 }{
		{from: s.state.Sample, to: progress.Seq},
		{from: 0, to: s.state.Sample},
	}
	for _, seqs := range ranges {
		for change, err := range c.Replica.Catalog.Changes(ctx, seqs.from) {
			if err != nil || blobs >= s.sampleSize || bytes >= sampleBytes {
				return err
			}
			if change.Seq >= seqs.to {
				break
			}
			if !progress.Confirmed(change.Seq) {
				continue
			}

			for _, ref := range catalog.BlobRefs(change.Manifest) {
				if err := s.readBlob(ctx, change.Seq, ref); err != nil {
					return err
				}
				blobs++
				bytes += ref.Size
			}
			s.state.Sample = change.Seq + 1
		}
	}
	return nil
}

// readBlob verifies one blob of the catalog change seq. A blob that is missing, damaged or
// inaccessible is marked as lost. Other errors that affect only this blob are saved in s.readErr.
func (s *scrub) readBlob(ctx context.Context, seq int64, ref artifact.Ref) error {
	if err := s.wait(ctx); err != nil {
		return err
	}

	err := verify(ctx, s.source(), bucket.BlobName(ref.Digest), ref.Digest)
	if err != nil && !isLost(err) && !continuous.IsUnreadable(ctx, s.config.Bucket, err) {
		if !s.affectsOneObject(ctx, err) {
			return err
		}
		s.readErr = err
		return nil
	}

	s.updateStatus(func(st *Status) { st.Read++ })
	if err == nil {
		return nil
	}

	if _, current, err := s.config.Replica.Catalog.Change(ctx, seq); err != nil || !current {
		// If the version has changed in the meantime, its zip may have been deleted on purpose, so
		// do not report it as lost.
		return err
	}
	return s.reportLost(ctx, seq)
}
