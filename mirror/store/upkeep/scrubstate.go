package upkeep

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// This file tracks the progress of a [Scrubber], and saves it so that a restart can resume.
//
// A round is one complete pass over the store. It is divided into parts: the catalog walk, the
// extra checks, and the blob directories "00" to "ff". A periodic round spreads its reads over time
// by digest. For example, a blob whose digest starts with 80 has position 0.5, and is read halfway
// through. A requested round (see [Scrubber.Start]) takes priority, and reads as fast as its rate
// limit allows.

// scrubState is the contents of scrub.json.
type scrubState struct {
	Format  int         `json:"format"`            // currently 2; files in other formats are ignored
	Node    string      `json:"node,omitempty"`    // the id of the node that wrote it
	Began   time.Time   `json:"began"`             // when the first scrub of this store started
	Round   scrubRound  `json:"cursor"`            // the current or next periodic round
	Last    scrubRound  `json:"last"`              // the last complete round
	Request *scrubRound `json:"request,omitempty"` // the running on-demand scrub, if any
	Ended   time.Time   `json:"ended,omitzero"`    // when the last complete round finished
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
	// Part is the step in progress, such as the blob directory "3f". It is empty once all steps
	// have been attempted.
	Part string `json:"part,omitempty"`
	// After is the digest or catalog sequence number at which the current step resumes.
	After string `json:"after,omitempty"`
	// Again lists the steps that failed and must be retried.
	Again []string `json:"again,omitempty"`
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
		// Every step has been attempted, and only the failed ones remain.
		return 1
	}
	return float64(max(slices.Index(s.parts, r.Part)-s.first, 0)) / store.Shards
}

// positionOf returns the position of a blob in a round, from 0 to 1.
func positionOf(d artifact.Digest) float64 {
	return float64(uint(d[0])<<16|uint(d[1])<<8|uint(d[2])) / (1 << 24)
}

func (s *Scrubber) load(now time.Time) {
	var st scrubState
	err := s.config.Store.ReadJSON(scrubFile, maxScrub, &st)
	if err == nil && st.Node != s.config.Node {
		err = fmt.Errorf("it belongs to node %q", artifact.Truncate(st.Node, 100))
	}
	validRounds := s.valid(&st.Round, now) && (st.Request == nil || s.valid(st.Request, now))
	if err == nil && (st.Began.After(now) || !validRounds) {
		err = errors.New("its times or parts are invalid")
	}
	if err != nil || st.Format != scrubFormat {
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.config.Log.Warn("cannot use the saved state of the scrub, so it starts over", "file", scrubFile, "err", err)
		}
		st = scrubState{Format: scrubFormat, Node: s.config.Node, Began: now, Round: scrubRound{Due: now}}
	}
	st.Round.Span = s.span()

	s.mu.Lock()
	if asked := s.state.Request; asked != nil { // Start was called before load
		st.Request = asked
	}
	s.state = st
	s.mu.Unlock()
	s.saveAt = now.Add(scrubSave)
}

// valid reports whether a round read from scrub.json can be resumed.
func (s *Scrubber) valid(r *scrubRound, now time.Time) bool {
	isUnknown := func(part string) bool { return !slices.Contains(s.parts, part) }
	hasUnknownPart := r.Part != "" && isUnknown(r.Part) || slices.ContainsFunc(r.Again, isUnknown)
	return !r.Began.After(now) && !hasUnknownPart
}

// span returns how long a periodic scrub is scheduled to take. It leaves a tenth of the period as
// slack for interruptions.
func (s *Scrubber) span() time.Duration { return s.config.Every / 10 * 9 }

// save writes the state to scrub.json if it has changed. Writes are at least scrubSave apart,
// unless the argument or s.saveSoon forces an immediate one.
func (s *Scrubber) save(now bool) {
	t := time.Now()
	s.mu.Lock()
	if !now && !s.saveSoon && t.Before(s.saveAt) {
		s.mu.Unlock()
		return
	}
	s.saveSoon = false
	b, err := json.Marshal(s.state)
	s.mu.Unlock()

	s.saveAt = t.Add(scrubSave)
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

// round returns the on-demand scrub if one is running, and otherwise the periodic one. The caller
// must hold s.mu.
func (s *Scrubber) round() *scrubRound {
	if s.state.Request != nil {
		return s.state.Request
	}
	return &s.state.Round
}

// next returns the current scrub and the step to run next. If no step is due, it returns how long
// to wait instead.
func (s *Scrubber) next(now time.Time) (r *scrubRound, part string, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r = s.round()
	if s.state.Request == nil {
		switch left := r.Due.Sub(now); {
		case s.config.Every <= 0:
			return r, "", time.Hour
		case left > s.config.Every: // more than a period away, so the clock has jumped
			r.Due = now
		case left > 0:
			return r, "", min(left, time.Hour)
		}
	}

	if r.Part == "" && len(r.Again) == 0 {
		r.Began, r.Part = now, s.parts[0]
	}

	wait = time.Hour
	for _, part := range r.Again {
		left := s.failed[part].until.Sub(now)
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

// end records the result of one step, and completes the scrub if no steps remain. It reports
// whether the step failed with a different error than last time.
func (s *Scrubber) end(r *scrubRound, part string, err error, now time.Time) (fresh bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Ignore the result if Start or Stop has switched to a different scrub.
	if r != s.round() {
		return false
	}

	was := s.failed[part].err
	r.Again = slices.DeleteFunc(r.Again, func(p string) bool { return p == part })
	delete(s.failed, part)
	if err != nil {
		r.Again = append(r.Again, part)
		s.failed[part] = failedPart{now.Add(max(scrubRetry, r.Span/store.Shards)), err}
		fresh = was == nil || was.Error() != err.Error()
	}

	if part == r.Part {
		r.Part, r.After = "", ""
		if i := slices.Index(s.parts, part) + 1; i < len(s.parts) {
			r.Part = s.parts[i]
		}
	}
	if r.Part != "" || len(r.Again) > 0 {
		return fresh
	}

	s.endRound(r, now)
	return false
}

// endRound records that r is complete, and schedules the next periodic round. The caller must
// hold s.mu.
func (s *Scrubber) endRound(r *scrubRound, now time.Time) {
	st := &s.state
	st.Last, st.Ended = *r, now
	s.saveSoon = true

	if q := st.Request; q != nil {
		st.Done, st.Found = q.Began, q.Bad
		st.Request = nil
		st.Round = scrubRound{Due: q.Began, Span: s.span()}
		return
	}

	due := r.Due.Add(s.span())
	// If we are more than a whole scrub behind schedule, cap the backlog. All blobs are then due
	// immediately.
	if late := now.Add(-s.span()); due.Before(late) {
		due = late
	}
	st.Round = scrubRound{Due: due, Span: s.span()}
}

// reached records the scrub's position within a part, and counts ref as read unless it is zero. If
// the part is being retried, the blob counts only towards the process totals, not the round's.
func (s *Scrubber) reached(r *scrubRound, part, after string, ref artifact.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()

	n := int64(1)
	if ref.IsZero() {
		n = 0
	}
	s.blobs += n
	s.bytes += ref.Size
	if part == r.Part {
		r.After = after
		r.Blobs += n
		r.Bytes += ref.Size
	}
}

// speedLimit returns the current rate limit in bytes per second. The caller must hold s.mu.
func (s *Scrubber) speedLimit() float64 {
	limit := s.config.Limit
	if s.state.Request != nil {
		limit = s.state.Request.Speed
	}
	if limit <= 0 {
		return float64(rate.Inf)
	}
	return float64(limit)
}

// began returns when the first scrub of this directory began; zero if none has.
func (s *Scrubber) began() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Began
}

// ScrubStatus is the state of the scrub.
type ScrubStatus struct {
	Every time.Duration `json:"every"` // the scrub period, or 0 if it runs only on demand
	Limit int64         `json:"limit"` // rate limit in bytes per second, or 0 for none
	// Asked is when the running on-demand scrub started, or zero if there is none.
	Asked time.Time `json:"asked,omitzero"`
	// Done is the start time of the last on-demand scrub that ran to completion.
	Done time.Time `json:"done,omitzero"`
	// Found is the number of damaged blobs that the last completed on-demand scrub found.
	Found int64 `json:"found"`
	// Part is the step in progress, such as the blob directory "3f".
	Part string `json:"part,omitempty"`
	// Oldest is a time since which every blob has been verified. It is zero until the first scrub
	// has finished.
	Oldest    time.Time `json:"oldest,omitzero"`
	Ended     time.Time `json:"ended,omitzero"` // when the last round finished
	Blobs     int64     `json:"blobs"`          // estimated number of stored blobs
	Bytes     int64     `json:"bytes"`          // estimated total size of the stored blobs
	Left      int64     `json:"left"`           // blobs left in this round
	LeftBytes int64     `json:"leftBytes"`      // the size of those blobs
	Read      int64     `json:"read"`           // blobs read since the process started
	ReadBytes int64     `json:"readBytes"`      // bytes read since the process started
	Speed     int64     `json:"speed"`          // average rate of this round, in bytes per second
	ETA       time.Time `json:"eta,omitzero"`   // when this round is expected to finish
	// Late is true if the scrub is behind schedule, because the rate limit is too low or the node
	// was down.
	Late   bool      `json:"late"`
	Strays int64     `json:"strays"`           // number of non-blob files seen since startup
	Stuck  time.Time `json:"stuck,omitzero"`   // start time of the current read, if it is hanging
	Broken string    `json:"broken,omitempty"` // the name and error of a failed step, if any
}

// Status returns the state of the scrub.
func (s *Scrubber) Status() ScrubStatus {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	st, r := &s.state, s.round()
	at, regular := s.position(r), s.position(&st.Round)
	out := ScrubStatus{Every: s.config.Every, Limit: s.config.Limit, Done: st.Done, Found: st.Found, Part: r.Part,
		Ended: st.Ended, Read: s.blobs, ReadBytes: s.bytes, Strays: s.strays,
		Blobs: st.Last.Blobs, Bytes: st.Last.Bytes}
	if st.Request != nil {
		out.Asked = r.Began
	}
	for _, part := range r.Again {
		if l, ok := s.failed[part]; ok && out.Broken == "" {
			out.Broken = artifact.Truncate(fmt.Sprintf("%s: %v", part, l.err), maxWhy)
		}
	}
	if s.stuck {
		out.Stuck = s.since
	}

	// The blobs at the current position have gone unread the longest. The previous round read them
	// no earlier than its own start, and no earlier than they were scheduled.
	if !st.Last.Began.IsZero() {
		out.Oldest = st.Last.Began
		if due := st.Last.due(regular); due.After(out.Oldest) {
			out.Oldest = due
		}
	}
	loaded := st.Format == scrubFormat // false until Run has loaded the state
	out.Late = loaded && out.Every > 0 && now.Sub(st.Round.due(regular)) > out.Every-s.span()
	if r.Began.IsZero() {
		return out
	}

	if out.Blobs == 0 && at > 0 { // no totals from an earlier round, so extrapolate
		out.Blobs, out.Bytes = int64(math.Ceil(float64(r.Blobs)/at)), int64(float64(r.Bytes)/at)
	}
	out.Left = int64(math.Ceil(float64(out.Blobs) * (1 - at)))
	out.LeftBytes = int64(float64(out.Bytes) * (1 - at))

	took := now.Sub(r.Began).Seconds()
	out.Speed = int64(float64(r.Bytes) / max(took, 0.001))
	// Omit an absurd estimate. With no progress yet, the division yields infinity or NaN.
	if whole := took / at; whole < (100 * 365 * 24 * time.Hour).Seconds() {
		out.ETA = r.Began.Add(time.Duration(whole * float64(time.Second))).UTC().Truncate(time.Second)
	}
	return out
}

// Start begins an extra round with the given rate limit in bytes per second, or no limit for 0. If
// such a round is already running, Start only changes its limit. It returns the round's start time
// ([ScrubStatus.Asked]). The round resumes after a restart.
func (s *Scrubber) Start(speed int64) time.Time {
	s.mu.Lock()
	if s.state.Request == nil {
		s.state.Request = &scrubRound{Began: time.Now(), Part: s.parts[0]}
	}
	s.state.Request.Speed = speed
	s.saveSoon = true
	asked := s.state.Request.Began
	s.mu.Unlock()

	s.wake.Notify()
	return asked
}

// Stop cancels the round requested with [Scrubber.Start]. The periodic round then resumes.
func (s *Scrubber) Stop() {
	s.mu.Lock()
	s.state.Request = nil
	s.saveSoon = true
	s.mu.Unlock()

	s.wake.Notify()
}
