package upkeep

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store"
)

// This file tracks the progress of a [Scrubber], and saves it so that a restart can resume.
//
// A round is one complete pass over the store. It is divided into parts: the catalog walk, the
// extra checks, and the blob directories "00" to "ff". A periodic round spreads its reads over time
// by digest. For example, a blob whose digest starts with 80 has position 0.5, and is read halfway
// through. An on-demand round (see [Scrubber.Start]) takes priority, and reads as fast as its rate
// limit allows.

// scrubState is the contents of scrub.json.
type scrubState struct {
	Format   int         `json:"format"`            // currently 2; files in other formats are ignored
	Node     string      `json:"node,omitempty"`    // the id of the node that wrote the file
	Began    time.Time   `json:"began"`             // when the first scrub of this store started
	Periodic scrubRound  `json:"cursor"`            // the current or next periodic round
	Last     scrubRound  `json:"last"`              // the last complete round
	OnDemand *scrubRound `json:"request,omitempty"` // the running on-demand scrub, if any
	Ended    time.Time   `json:"ended,omitzero"`    // when the last complete round finished
	// Done is the start time of the last on-demand scrub that ran to completion.
	Done time.Time `json:"done,omitzero"`
	// Found is the number of damaged blobs that the last completed on-demand scrub found.
	Found int64 `json:"found,omitempty"`
}

// scrubRound is one complete pass of the scrub. In a periodic round, each blob is scheduled between
// Due and Due+Span, at a time derived from its digest.
type scrubRound struct {
	Due   time.Time     `json:"due,omitzero"`
	Span  time.Duration `json:"span,omitempty"`
	Began time.Time     `json:"began,omitzero"`
	// Part is the part in progress, such as the blob directory "3f". It is empty once all parts
	// have been attempted.
	Part string `json:"part,omitempty"`
	// After is the digest or catalog sequence number at which the current part resumes.
	After string `json:"after,omitempty"`
	// Retry lists the parts that failed and must be retried.
	Retry []string `json:"again,omitempty"`
	Blobs int64    `json:"blobs,omitempty"` // number of blobs read so far
	Bytes int64    `json:"bytes,omitempty"`

	Speed int64 `json:"speed,omitempty"` // rate limit of an on-demand scrub in bytes/s, or 0 for none
	Bad   int64 `json:"bad,omitempty"`   // number of damaged blobs found by an on-demand scrub
}

// due returns the time at which the round should reach the given position, from 0 to 1.
func (r *scrubRound) due(at float64) time.Time { return r.Due.Add(time.Duration(at * float64(r.Span))) }

// position returns the progress of a round, from 0 to 1. The caller must hold s.mu.
func (s *Scrubber) position(r *scrubRound) float64 {
	switch {
	case r.Began.IsZero():
		return 0
	case r.Part == "":
		// Every part has been attempted, and only the failed ones remain.
		return 1
	}
	return float64(max(slices.Index(s.parts, r.Part)-s.firstShard, 0)) / store.Shards
}

// positionOf returns how far through a pass of the scrub a blob is read, from 0 (first) to 1
// (last). It treats the first three bytes of the digest as a binary fraction.
func positionOf(d artifact.Digest) float64 {
	return float64(uint(d[0])<<16|uint(d[1])<<8|uint(d[2])) / (1 << 24)
}

// load reads scrub.json. If the file is missing or unusable, the scrub starts over.
func (s *Scrubber) load(now time.Time) {
	var st scrubState
	err := s.config.Store.ReadJSON(scrubFile, maxScrub, &st)
	if err == nil && st.Node != s.config.Node {
		err = fmt.Errorf("it belongs to node %q", printable.Truncate(st.Node, maxLoggedNodeID))
	}
	validRounds := s.canResume(&st.Periodic, now) && (st.OnDemand == nil || s.canResume(st.OnDemand, now))
	if err == nil && (st.Began.After(now) || !validRounds) {
		err = errors.New("its times or parts are invalid")
	}
	if err != nil || st.Format != scrubFormat {
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.config.Log.Warn("cannot use the saved state of the scrub, so it starts over",
				"file", scrubFile, "err", err)
		}
		st = scrubState{
			Format:   scrubFormat,
			Node:     s.config.Node,
			Began:    now,
			Periodic: scrubRound{Due: now},
		}
	}
	st.Periodic.Span = s.span()

	s.mu.Lock()
	if asked := s.state.OnDemand; asked != nil { // Start was called before load
		st.OnDemand = asked
	}
	s.state = st
	s.mu.Unlock()
	s.saveAt = now.Add(scrubSaveInterval)
}

// canResume reports whether a round read from scrub.json can be resumed.
func (s *Scrubber) canResume(r *scrubRound, now time.Time) bool {
	isUnknown := func(part string) bool { return !slices.Contains(s.parts, part) }
	hasUnknownPart := r.Part != "" && isUnknown(r.Part) || slices.ContainsFunc(r.Retry, isUnknown)
	return !r.Began.After(now) && !hasUnknownPart
}

// span returns how long a periodic scrub is scheduled to take. It leaves a tenth of the period as
// slack for interruptions.
func (s *Scrubber) span() time.Duration { return s.config.Every / 10 * 9 }

// Values for the argument of [Scrubber.save].
const (
	saveNow   = true
	saveIfDue = false
)

// save writes the state to scrub.json if it has changed. Writes are at least scrubSaveInterval
// apart, unless force or s.saveSoon is set.
func (s *Scrubber) save(force bool) {
	t := time.Now()
	s.mu.Lock()
	if !force && !s.saveSoon && t.Before(s.saveAt) {
		s.mu.Unlock()
		return
	}
	s.saveSoon = false
	b, err := json.Marshal(s.state)
	s.mu.Unlock()

	s.saveAt = t.Add(scrubSaveInterval)
	if err == nil && bytes.Equal(b, s.saved) {
		return
	}
	if err == nil {
		err = s.config.Store.WriteFile(scrubFile, b)
	}
	if err != nil {
		s.config.Log.Warn("cannot save the state of the scrub", "err", err)
		return
	}
	s.saved = b
}

// currentRound returns the on-demand scrub if one is running, and otherwise the periodic one. The
// caller must hold s.mu.
func (s *Scrubber) currentRound() *scrubRound {
	return cmp.Or(s.state.OnDemand, &s.state.Periodic)
}

// nextPart returns the current pass of the scrub (a round) and the part of the store to check next,
// such as the blob directory "3f". It starts the round if necessary. If no part is due, it returns
// how long to wait instead.
func (s *Scrubber) nextPart(now time.Time) (r *scrubRound, part string, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r = s.currentRound()
	if s.state.OnDemand == nil {
		left := r.Due.Sub(now)
		switch {
		case s.config.Every <= 0:
			return r, "", time.Hour
		case left > s.config.Every: // more than a period away, so the clock has jumped
			r.Due = now
		case left > 0:
			return r, "", min(left, time.Hour)
		}
	}

	if r.Part == "" && len(r.Retry) == 0 {
		r.Began = now
		r.Part = s.parts[0]
	}

	wait = time.Hour
	for _, part := range r.Retry {
		left := s.failed[part].retryAt.Sub(now)
		if left <= 0 {
			return r, part, 0
		}
		wait = min(wait, left)
	}
	if r.Part != "" {
		return r, r.Part, 0
	}
	return r, "", wait
}

// endPart records the result of scrubbing one part of the store, such as the blob directory "3f",
// and completes r if no parts remain. It reports whether the part failed with a different error
// than last time.
func (s *Scrubber) endPart(r *scrubRound, part string, err error, now time.Time) (isNewError bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Ignore the result if Start or Stop has switched to a different round.
	if r != s.currentRound() {
		return false
	}

	previousErr := s.failed[part].err
	r.Retry = slices.DeleteFunc(r.Retry, func(p string) bool { return p == part })
	delete(s.failed, part)
	if err != nil {
		r.Retry = append(r.Retry, part)
		delay := max(scrubRetry, r.Span/store.Shards)
		s.failed[part] = failedPart{retryAt: now.Add(delay), err: err}
		isNewError = previousErr == nil || previousErr.Error() != err.Error()
	}

	if part == r.Part {
		r.Part, r.After = "", ""
		if i := slices.Index(s.parts, part) + 1; i < len(s.parts) {
			r.Part = s.parts[i]
		}
	}
	if r.Part != "" || len(r.Retry) > 0 {
		return isNewError
	}

	s.endRound(r, now)
	return false
}

// endRound records that r is complete, and schedules the next periodic round. The caller must
// hold s.mu.
func (s *Scrubber) endRound(r *scrubRound, now time.Time) {
	st := &s.state
	st.Last = *r
	st.Ended = now
	s.saveSoon = true

	if onDemand := st.OnDemand; onDemand != nil {
		st.Done = onDemand.Began
		st.Found = onDemand.Bad
		st.OnDemand = nil
		st.Periodic = scrubRound{Due: onDemand.Began, Span: s.span()}
		return
	}

	due := r.Due.Add(s.span())
	// If we are more than a whole round behind schedule, cap the backlog. All blobs are then due
	// immediately.
	if earliest := now.Add(-s.span()); due.Before(earliest) {
		due = earliest
	}
	st.Periodic = scrubRound{Due: due, Span: s.span()}
}

// recordProgress records the scrub's position within a part of the store, such as the blob
// directory "3f", and counts ref as read unless it is zero. If the part is being retried, only the
// totals since startup are updated, not r.
func (s *Scrubber) recordProgress(r *scrubRound, part, after string, ref artifact.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()

	n := int64(1)
	if ref.IsZero() {
		n = 0
	}
	s.blobsRead += n
	s.bytesRead += ref.Size
	if part == r.Part {
		r.After = after
		r.Blobs += n
		r.Bytes += ref.Size
	}
}

// speedLimit returns the current rate limit in bytes per second. The caller must hold s.mu.
func (s *Scrubber) speedLimit() float64 {
	limit := s.config.Limit
	if s.state.OnDemand != nil {
		limit = s.state.OnDemand.Speed
	}
	if limit <= 0 {
		return float64(rate.Inf)
	}
	return float64(limit)
}

// began returns when the first scrub of this store started, or the zero time.
func (s *Scrubber) began() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Began
}

// Start begins an extra pass over the store (a round) with the given rate limit in bytes per
// second, or no limit for 0. If such a round is already running, Start only changes its limit. It
// returns the round's start time ([ScrubStatus.Asked]). The round resumes after a restart.
func (s *Scrubber) Start(speed int64) time.Time {
	s.mu.Lock()
	if s.state.OnDemand == nil {
		s.state.OnDemand = &scrubRound{Began: time.Now(), Part: s.parts[0]}
	}
	s.state.OnDemand.Speed = speed
	s.saveSoon = true
	asked := s.state.OnDemand.Began
	s.mu.Unlock()

	s.wake.Notify()
	return asked
}

// Stop cancels the scrub requested with [Scrubber.Start]. The periodic scrub then resumes.
func (s *Scrubber) Stop() {
	s.mu.Lock()
	s.state.OnDemand = nil
	s.saveSoon = true
	s.mu.Unlock()

	s.wake.Notify()
}
