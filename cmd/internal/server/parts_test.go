package server

import (
	"context"
	"errors"
	"slices"
	"testing"
)

func TestPartsCloseInReverseOrder(t *testing.T) {
	var p parts
	var closed []string
	failure := errors.New("cannot close")

	p.onClose(func() { closed = append(closed, "first") })
	p.start(t.Context(), func(ctx context.Context) {
		<-ctx.Done()
		closed = append(closed, "second")
	})
	p.add(part{close: func() error { return failure }})
	p.onClose(func() { closed = append(closed, "last") })

	if err := p.close(); !errors.Is(err, failure) {
		t.Errorf("close() = %v, want %v", err, failure)
	}
	if err := p.close(); err != nil {
		t.Errorf("the second close() = %v", err)
	}
	if want := []string{"last", "second", "first"}; !slices.Equal(closed, want) {
		t.Errorf("closed %q, want %q", closed, want)
	}
}

func TestFailingPartStopsTheOthers(t *testing.T) {
	var p parts
	stopped, failure := false, errors.New("cannot go on")

	p.onRun(func(ctx context.Context) {
		<-ctx.Done()
		stopped = true
	})
	p.add(part{run: func(context.Context) error { return failure }})

	if err := p.run(t.Context()); !errors.Is(err, failure) || !stopped {
		t.Errorf("run() = %v, and the other part has stopped: %v", err, stopped)
	}
}
