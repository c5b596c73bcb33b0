package cluster

import (
	"slices"
	"time"
)

// Now returns the current time as the median of the members' clocks. With three or more nodes, a
// single wrong clock therefore cannot affect time-based policy rules, such as the waiting period
// for new versions or the expiry of a waiver.
func (m *Members) Now() time.Time {
	var offsets []time.Duration
	for _, seen := range m.all() {
		if s, ok := seen.Parsed.(*Status); ok && seen.Healthy && !s.Now.IsZero() {
			peerNow := s.Now.Add(time.Since(seen.At))
			offsets = append(offsets, time.Until(peerNow))
		}
	}
	return time.Now().Add(clockCorrection(offsets))
}

// clockCorrection returns the median of the peers' clock offsets and this node's own offset, 0. For
// an even count it takes the lower middle value. A median within maxClockSkew is treated as 0,
// because the offsets are estimated from cached statuses and can be off by a few seconds.
func clockCorrection(offsets []time.Duration) time.Duration {
	offsets = append(offsets, 0)
	slices.Sort(offsets)
	if median := offsets[(len(offsets)-1)/2]; median.Abs() > maxClockSkew {
		return median
	}
	return 0
}
