package stall

import (
	"context"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
)

// Stage is the kind of transfer that a fetch is waiting for. Nodes send its value to each other.
type Stage string

// The stages of a fetch.
const (
	Downloading Stage = "download" // a zip is arriving
	Cloning     Stage = "clone"    // a git repository is arriving
	Copying     Stage = "copy"     // a complete zip is on its way to a quorum of the voters
)

// Progress says how far a transfer is. The zero value means that none has begun.
type Progress struct {
	Stage Stage `json:"stage"`
	Bytes int64 `json:"bytes"`
	Size  int64 `json:"size"` // not positive if unknown

	Node string    `json:"-"` // the name of the node that does the transfer, or "" for this one
	At   time.Time `json:"-"` // when the last bytes arrived
}

// IsDownloading reports whether a download has begun, and is not known to be complete.
func (p Progress) IsDownloading() bool { return p.Stage == Downloading && p.Bytes != p.Size }

// String describes p for a client.
func (p Progress) String() string {
	node := "this node"
	if p.Node != "" {
		node = "node " + p.Node
	}

	amount := disk.Size(p.Bytes)
	if p.Size > 0 {
		amount += " of " + disk.Size(p.Size)
	}

	switch p.Stage {
	case Cloning:
		return fmt.Sprintf("%s is cloning the repository, and has received %s", node, amount)
	case Copying:
		return fmt.Sprintf("%s are copied to the other nodes", amount)
	}
	return fmt.Sprintf("%s has received %s", node, amount)
}

// ReportEvery is how often work that waits for another's transfer passes its progress on.
const ReportEvery = time.Second

// Advance reports that bytes have just arrived for the work of ctx; see [Report].
func Advance(ctx context.Context, stage Stage, bytes, size int64) {
	Report(ctx, Progress{Stage: stage, Bytes: bytes, Size: size, At: time.Now()})
}

// Report restarts all budgets of ctx from p.At, unless they know of a later progress.
func Report(ctx context.Context, p Progress) {
	for t := trackerOf(ctx); t != nil; t = t.parent {
		t.mu.Lock()
		if !p.At.Before(t.latest.At) {
			t.latest = p
		}
		t.mu.Unlock()
	}
}

// Latest returns the last progress that was reported to ctx, or to a context derived from it.
func Latest(ctx context.Context) Progress {
	t := trackerOf(ctx)
	if t == nil {
		return Progress{}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	return t.latest
}

// Follow reports the progress of other work to ctx, until stop is called.
func Follow(ctx, other context.Context) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for task.Sleep(ctx, ReportEvery) {
			Report(ctx, Latest(other))
		}
	}()
	return stop
}

// Track returns a context for which [Latest] works although it has no budget of its own.
func Track(ctx context.Context) context.Context {
	return context.WithValue(ctx, trackerKey{}, &tracker{parent: trackerOf(ctx)})
}

type tracker struct {
	parent *tracker // nil for the outermost

	mu     sync.Mutex
	latest Progress // guarded by mu
}

type trackerKey struct{}

func trackerOf(ctx context.Context) *tracker {
	t, _ := ctx.Value(trackerKey{}).(*tracker)
	return t
}
