package advisory

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// changingOrigin counts its requests. With isUnstable, each response differs from all others.
type changingOrigin struct {
	*origin
	isUnstable bool
	requests   atomic.Int64
}

func (o *changingOrigin) RoundTrip(r *http.Request) (*http.Response, error) {
	n := o.requests.Add(1)
	if o.isUnstable {
		return newOrigin(feedOf(1) + strings.Repeat(" ", int(n))).RoundTrip(r)
	}
	return o.origin.RoundTrip(r)
}

// exchangeStatuses lets the nodes tell each other their announcements, for several rounds.
func exchangeStatuses(nodes []*Feeds) {
	for range 10 {
		for i, from := range nodes {
			for _, to := range nodes {
				if to != from {
					to.NotePeer(fmt.Sprint(i), from.Announced())
				}
			}
		}
		pass(time.Second)
	}
}

func startThree(t *testing.T, o *changingOrigin) (nodes []*Feeds) {
	for range 3 {
		nodes = append(nodes, start(t, Config{Transport: o}, source))
	}
	exchangeStatuses(nodes)
	return nodes
}

func TestOtherNodesReadAChangedFeedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &changingOrigin{origin: newOrigin(feedOf(1))}
		nodes := startThree(t, o)

		o.text.Store(feedOf(2))
		if warnings := nodes[0].Refresh(t.Context()); len(warnings) > 0 {
			t.Errorf("Refresh() = %q, want no warning", warnings)
		}
		wantStatus(t, nodes[0], 2, false)

		exchangeStatuses(nodes)
		for _, n := range nodes {
			wantStatus(t, n, 2, false)
		}
		if got := o.requests.Load(); got != 6 {
			t.Errorf("got %d requests, want 6: one for each node and copy", got)
		}
	})
}

func TestFeedThatAlwaysDiffersIsNotReadForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &changingOrigin{isUnstable: true}
		nodes := startThree(t, o)

		before := o.requests.Load()
		exchangeStatuses(nodes)
		if got := o.requests.Load(); got != before || got > 9 {
			t.Errorf("got %d requests, and then %d; want at most 9, and then no more", before, got)
		}
	})
}

func TestRefreshNamesFeedThatItDidNotGet(t *testing.T) {
	for fault, want := range map[string]string{"down": "cannot be read", "hangs": "is still being read"} {
		synctest.Test(t, func(t *testing.T) {
			o := newOrigin(feedOf(1))
			s := start(t, Config{Transport: o}, source)
			o.text.Store(fault)

			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if got := strings.Join(s.Refresh(ctx), "\n"); !strings.Contains(got, want) || strings.Contains(got, "secret") {
				t.Errorf("%s: Refresh() = %q, want %q without the URL's secrets", fault, got, want)
			}
		})
	}
}
