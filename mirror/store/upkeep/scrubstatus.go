package upkeep

import (
	"fmt"
	"math"
	"time"

	"modmirror/mirror/base/printable"
)

// ScrubStatus describes the progress of a [Scrubber]. A round is one complete pass over the store.
// It is either periodic, or was started on demand with [Scrubber.Start].
type ScrubStatus struct {
	Every time.Duration `json:"every"` // the scrub period, or 0 if it runs only on demand
	Limit int64         `json:"limit"` // rate limit in bytes per second, or 0 for none
	// Asked is when the running on-demand scrub started, or zero if there is none.
	Asked time.Time `json:"asked,omitzero"`
	// Done is the start time of the last on-demand scrub that ran to completion.
	Done time.Time `json:"done,omitzero"`
	// Found is the number of damaged blobs that the last completed on-demand scrub found.
	Found int64 `json:"found"`
	// Part names the part of the round in progress, such as the blob directory "3f".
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
	Broken string    `json:"broken,omitempty"` // the name and error of a failed part, if any
}

// Status returns the state of the scrub.
func (s *Scrubber) Status() ScrubStatus {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()

	st := &s.state
	round := s.currentRound()
	periodicPos := s.position(&st.Periodic)
	status := ScrubStatus{
		Every:     s.config.Every,
		Limit:     s.config.Limit,
		Done:      st.Done,
		Found:     st.Found,
		Part:      round.Part,
		Ended:     st.Ended,
		Read:      s.blobsRead,
		ReadBytes: s.bytesRead,
		Strays:    s.strays,
		Blobs:     st.Last.Blobs,
		Bytes:     st.Last.Bytes,
	}
	if st.OnDemand != nil {
		status.Asked = round.Began
	}
	for _, part := range round.Retry {
		if l, ok := s.failed[part]; ok && status.Broken == "" {
			status.Broken = printable.Truncate(fmt.Sprintf("%s: %v", part, l.err), maxErrorLen)
		}
	}
	if s.stuck {
		status.Stuck = s.readStart
	}

	// The blobs at the current position have gone unread the longest. The previous round read them
	// no earlier than its own start, and no earlier than they were scheduled.
	if !st.Last.Began.IsZero() {
		status.Oldest = st.Last.Began
		if due := st.Last.due(periodicPos); due.After(status.Oldest) {
			status.Oldest = due
		}
	}
	loaded := st.Format == scrubFormat // false until Run has loaded the state
	status.Late = loaded && status.Every > 0 && now.Sub(st.Periodic.due(periodicPos)) > status.Every-s.span()

	if !round.Began.IsZero() {
		status.estimate(round, s.position(round), now)
	}
	return status
}

// estimate fills in the remaining work, speed and ETA of the scrub's current pass over the store,
// given its progress from 0 to 1.
func (s *ScrubStatus) estimate(r *scrubRound, progress float64, now time.Time) {
	if s.Blobs == 0 && progress > 0 { // no totals from an earlier round, so extrapolate
		s.Blobs = int64(math.Ceil(float64(r.Blobs) / progress))
		s.Bytes = int64(float64(r.Bytes) / progress)
	}
	s.Left = int64(math.Ceil(float64(s.Blobs) * (1 - progress)))
	s.LeftBytes = int64(float64(s.Bytes) * (1 - progress))

	elapsed := now.Sub(r.Began).Seconds()
	s.Speed = int64(float64(r.Bytes) / max(elapsed, 0.001))

	// Omit an absurd estimate. With no progress yet, the division yields infinity or NaN.
	const century = 100 * 365 * 24 * time.Hour
	if total := elapsed / progress; total < century.Seconds() {
		s.ETA = r.Began.Add(time.Duration(total * float64(time.Second))).UTC().Truncate(time.Second)
	}
}
