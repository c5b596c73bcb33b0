package fairshare

import (
	"context"
	"errors"
	"modmirror/mirror/base/task"
	"testing"
)

// A task can leave its slot, and take it again.
func TestPlaceIsLeft(t *testing.T) {
	places := make(task.Semaphore, 1)
	ctx, p, err := Hold(t.Context(), places)
	if err != nil {
		t.Fatal(err)
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := Hold(gone, places); !errors.Is(err, context.Canceled) {
		t.Errorf("a second one holds the only place: %v", err)
	}
	Held(ctx).Leave()
	_, other, err := Hold(t.Context(), places)
	if err != nil {
		t.Fatal(err)
	}
	if err := Held(ctx).Take(gone); !errors.Is(err, context.Canceled) {
		t.Errorf("the place is taken again while another holds it: %v", err)
	}
	other.Leave()
	if err := Held(ctx).Take(t.Context()); err != nil || len(places) != 1 {
		t.Errorf("%v, %d places are held", err, len(places))
	}
	p.Leave()
	p.Leave()
	if len(places) != 0 {
		t.Error("the place is held for ever")
	}
}
