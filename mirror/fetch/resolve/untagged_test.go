package resolve_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/fetch/resolve"
)

// laggingListings applies a listing only with the next sync, like a node that is not the leader.
type laggingListings struct {
	*fetchtest.MemIndex
	pending chan artifact.Listing
}

func (x laggingListings) PublishListing(_ context.Context, l artifact.Listing) error {
	x.pending <- l
	return nil
}

func (x laggingListings) sync(ctx context.Context) error {
	if len(x.pending) == 0 {
		return nil
	}
	return x.MemIndex.PublishListing(ctx, <-x.pending)
}

func TestStoredVersionLeavesTheListWhileItsSourceCallsItRetracted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, err := private.New(private.Entry{Match: "example.com/m", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		index := fetchtest.NewMemIndex()
		b := newBench(t, &lister{}, index, func(c *resolve.Config) { c.Private = entries })
		index.Commit(t, "example.com/m", "v1.1.0")

		for _, step := range []struct{ source, want string }{
			{source: "v1.0.0\n", want: "v1.0.0\nv1.1.0\n"}, // the source only refuses it
			{source: "v1.0.0\n" + artifact.RetractedNote{"v1.1.0"}.String(), want: "v1.0.0\n"},
			{source: "v1.0.0\nv1.1.0\nv1.2.0\n", want: "v1.0.0\nv1.1.0\nv1.2.0\n"},
			{source: "v1.0.0\n", want: "v1.0.0\nv1.1.0\n"},
		} {
			time.Sleep(time.Hour)
			b.set(step.source, "", nil, 0)
			b.want(listOf, 200, step.want)
		}
	})
}

func TestFirstListAfterADeletedTagWaitsForTheListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, err := private.New(private.Entry{Match: "example.com/m", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		index := laggingListings{fetchtest.NewMemIndex(), make(chan artifact.Listing, 2)}
		b := newBench(t, &lister{}, index.MemIndex, func(c *resolve.Config) {
			c.Private, c.Index, c.Sync = entries, index, index.sync
		})
		index.Commit(t, "example.com/m", "v1.90.0")

		b.set("v1.90.0\n", "", nil, 0)
		b.want(listOf, 200, "v1.90.0\n")
		if err := index.sync(t.Context()); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Hour)
		b.set("v1.9.0\n"+artifact.ListNotes{Untagged: []string{"v1.90.0"}}.String(), "", nil, 0)
		b.want(listOf, 200, "v1.9.0\n")
	})
}
