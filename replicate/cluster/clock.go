package cluster

import (
	"slices"
	"time"
)

// Now returns the current time as the median of the members' clocks. With three nodes, one wrong
// clock therefore cannot shorten a policy's waiting period or extend a waiver.
func (m *Members) Now() time.Time {
	var offsets []time.Duration
	for _, seen := range m.all() {
		if s, ok := seen.Parsed.(*Status); ok && seen.Healthy && !s.Now.IsZero() {
			offsets = append(offsets, time.Until(s.Now.Add(time.Since(seen.At))))
		}
	}
	return time.Now().Add(correction(offsets))
}

// correction returns the median of the clock offsets, including 0 for this node. For an even count
// it takes the lower middle value. A small median is rounded to 0, because the offsets come from
// statuses that are a few seconds old.
func correction(offsets []time.Duration) time.Duration {
	offsets = append(offsets, 0)
	slices.Sort(offsets)
	if median := offsets[(len(offsets)-1)/2]; median.Abs() > clockSlack {
		return median
	}
	return 0
}
