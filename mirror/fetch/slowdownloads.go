package fetch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/problem"
)

// SlowDownloads reports downloads that fail builds.
//
// A download that makes progress is never ended, and all clients of its zip share it. If only its
// connection is slow, builds can fail for hours. The node cannot tell that from a slow link, so it
// leaves the decision to the operator.
type SlowDownloads struct {
	flights *flight.Group
	private *private.List
}

// NoteClientError records that a client's request has failed. A disconnect counts like a timeout,
// because a load balancer or a CI job may give up before the node does.
func (s SlowDownloads) NoteClientError(mv module.Version, err error) {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		s.flights.NoteFailedClient(mv)
	}
}

// Problems reports the oldest download that has outlasted --zip-timeout and failed a client.
func (s SlowDownloads) Problems(_ context.Context, l *problem.List) {
	slow := slices.DeleteFunc(s.flights.Downloads(), func(d flight.Download) bool {
		return !d.FailedClient || time.Since(d.Began) < s.flights.ZipBudget
	})
	if len(slow) == 0 {
		return
	}

	d, took := slow[0], time.Since(slow[0].Began)
	name := d.Module.String()
	if s.private.IsHidden(d.Module.Path) {
		name = "a private module"
	}
	cause := fmt.Sprintf("the download of %s has failed a client, and continues after %v at %s/s: %v",
		name, took.Round(time.Second), disk.Size(int64(float64(d.Bytes)/took.Seconds())), d.Progress)
	if len(slow) > 1 {
		cause += fmt.Sprintf(" (the oldest of %d such downloads)", len(slow))
	}

	l.Add(problem.SlowDownload, cause, "if the whole link is that slow, wait; "+
		"if a new connection to the source is faster, restart the downloading node, which discards these bytes")
}
