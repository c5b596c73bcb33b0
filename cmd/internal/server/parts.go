package server

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/report/problem"
)

// part holds the functions that run and close one part of a node. Either may be nil.
type part struct {
	run   func(context.Context) error // returns when its context is done; an error stops the node
	close func() error
}

// feature is an optional component of a node: bucket backup, the cluster's own checksum database,
// edge mode, or following another mirror.
type feature interface {
	// Describe adds the feature's state to s. Clients can read the status, so it must not mention
	// private modules.
	Describe(ctx context.Context, s *api.Status)
	// Problems adds the feature's ongoing problems to l. It must not contact other nodes.
	Problems(ctx context.Context, l *problem.List)
}

// parts lists the parts of a node in the order in which they were opened. Only the goroutine that
// opens the node adds to it.
type parts []part

func (p *parts) add(more ...part) { *p = append(*p, more...) }

// onRun adds background work that cannot fail.
func (p *parts) onRun(work ...func(context.Context)) {
	for _, f := range work {
		p.add(part{run: func(ctx context.Context) error { f(ctx); return nil }})
	}
}

// onClose registers f to run when the node is closed, before the parts that were opened earlier are
// closed.
func (p *parts) onClose(f func()) {
	p.add(part{close: func() error { f(); return nil }})
}

// start runs f in a new goroutine. Closing the node cancels f's context and waits for f to return.
// Cancelling ctx has no effect.
func (p *parts) start(ctx context.Context, f func(context.Context)) {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	var g sync.WaitGroup
	g.Go(func() { f(ctx) })
	p.onClose(func() { stop(); g.Wait() })
}

// run does the background work of all parts until ctx is done or one of them fails.
func (p *parts) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, part := range *p {
		if part.run != nil {
			g.Go(func() error { return part.run(ctx) })
		}
	}

	if err := g.Wait(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// close closes all parts in reverse order. A second call does nothing.
func (p *parts) close() error {
	var errs []error
	for _, part := range slices.Backward(*p) {
		if part.close != nil {
			errs = append(errs, part.close())
		}
	}

	*p = nil
	return errors.Join(errs...)
}
