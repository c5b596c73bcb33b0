package offer_test

import (
	"fmt"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/fetch/offer"
)

// wantList checks the versions of example.com/m that a client is offered.
func wantList(t *testing.T, n *fetchtest.Node, want string) {
	t.Helper()
	req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: "example.com/m"}}
	list, err := n.Filter.Versions(t.Context(), offer.Request{Request: req})
	if err != nil {
		t.Fatal(err)
	}

	if got := string(list.Answer.Body); got != want {
		t.Errorf("list = %q, want %q", got, want)
	}
}

func TestListOmitsRemovedVersion(t *testing.T) {
	removal := new(fetchtest.OneRemoval)
	n := fetchtest.NewNode(t, func(c *fetchtest.Config) { c.Removals = removal })
	removal.Module = n.Add("example.com/m@v1.0.0")
	n.Add("example.com/m@v1.1.0")
	wantList(t, n, "v1.0.0\nv1.1.0\n")

	removal.Toggle()
	wantList(t, n, "v1.1.0\n")
}

func TestListWithoutQuorumHasDeliverableVersions(t *testing.T) {
	for passThrough, want := range map[bool]string{false: "v1.0.0\n", true: "v1.0.0\nv1.1.0\n"} {
		t.Run(fmt.Sprint("PassThrough=", passThrough), func(t *testing.T) {
			n := fetchtest.NewNode(t, func(c *fetchtest.Config) {
				c.PassThrough = passThrough
				c.Starved = func() error { return artifact.ErrNoQuorum }
			})
			stored := n.Add("example.com/m@v1.0.0")
			n.Index.Commit(t, stored.Path, stored.Version)
			n.Add("example.com/m@v1.1.0")

			wantList(t, n, want)
		})
	}
}
