package web

import (
	"fmt"
	"strings"
	"sync"
	"testing"
)

// An Activity returns a bounded number of events, newest first, with consecutive IDs.
func TestActivityIsBounded(t *testing.T) {
	var a Activity
	if all, _ := a.Events(); len(all) != 0 {
		t.Errorf("before anything happened: %+v", all)
	}
	for i := range 3*maxActivity + 7 {
		a.Add(Event{Label: "stored", Module: fmt.Sprint("m", i), Reason: strings.Repeat("x", 10*maxText) + "\x1b[2J"})
		all, _ := a.Events()
		if len(all) != min(i+1, maxActivity) || all[0].Module != fmt.Sprint("m", i) || all[0].At.IsZero() {
			t.Fatalf("after %d: %d, the newest is %+v", i+1, len(all), all[0])
		}
		for k, e := range all {
			if e.ID != fmt.Sprint(i+1-k) || e.Module != fmt.Sprint("m", i-k) || len(e.Reason) > maxText {
				t.Fatalf("after %d, number %d: %+v", i+1, k, e)
			}
		}
	}
}

// The next event wakes a reader. A reader that never returns does not block Add.
func TestActivityNeverBlocks(t *testing.T) {
	var a Activity
	var watching []<-chan struct{}
	for range 100 {
		_, more := a.Events()
		watching = append(watching, more) // not read during the loop
	}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 1000 {
				a.Add(Event{Label: "stored"})
			}
		})
	}
	wg.Wait()
	for _, more := range watching {
		select {
		case <-more:
		default:
			t.Fatal("a reader was not woken")
		}
	}
	all, more := a.Events()
	if all[0].ID != "8000" {
		t.Errorf("the newest event is number %s, want 8000", all[0].ID)
	}
	select {
	case <-more:
		t.Error("woken by nothing")
	default:
	}
}
