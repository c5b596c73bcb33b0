package mirror_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest/rig"
)

func replaceEntries(t *testing.T, l *private.List, entries ...private.Entry) {
	t.Helper()
	next, err := private.New(entries...)
	if err != nil {
		t.Fatal(err)
	}
	l.Replace(next)
}

var plansForReaders = private.Entry{Match: "example.com/plans", Served: true}

// No cache answers a client whose right has ended with the old entries.
func TestReplacedEntriesEndCachedAnswers(t *testing.T) {
	for name, before := range map[string][]private.Entry{
		"public":         nil,
		"read by anyone": {{Match: "example.com/plans", Served: true, Anyone: true}},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			list := new(private.List)
			replaceEntries(t, list, before...)
			g := rig.New(t, func(c *rig.Setup) { c.Private, c.Access = list, rig.Doors{} })
			g.Add(rig.Plans)
			wantAll := func(status int) {
				t.Helper()
				for _, file := range []string{"@v/list", "@latest", "@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip"} {
					g.Want("/example.com/plans/"+file, status, "")
					g.Want("/example.com/plans/"+file, status, "") // from memory
				}
			}
			wantAll(200)
			replaceEntries(t, list, plansForReaders)
			wantAll(401)
			replaceEntries(t, list, private.Entry{Match: "example.com/plans"})
			wantAll(403)
		})
	}
}

// A new entry has another source, so the old source's list and "not found" do not count.
func TestReplacedEntriesAskAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := new(private.List)
		g := rig.New(t, func(c *rig.Setup) { c.Private, c.Access = list, rig.Doors{} })
		g.Want("/example.com/plans/@v/list", 404, "")
		g.Add(rig.Plans)
		replaceEntries(t, list, plansForReaders)
		g.Want("/example.com/plans/@v/list", 200, "v1.0.0", rig.As("acme"))

		g.Add(strings.Replace(rig.Plans, "v1.0.0", "v1.1.0", 1))
		moved := plansForReaders
		moved.Source = "another"
		replaceEntries(t, list, moved)
		g.Want("/example.com/plans/@v/list", 200, "v1.1.0", rig.As("acme"))
	})
}

// A request that waits for its source is checked again, and the public version is not stored.
func TestEntryArrivesDuringFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := new(private.List)
		g := rig.New(t, func(c *rig.Setup) { c.Private, c.Access, c.NoLookAhead = list, rig.Doors{}, true })
		mv := g.Add(rig.Plans)
		g.Up.Stall(mv, artifact.Zip, 1)
		const zip = "/example.com/plans/@v/v1.0.0.zip"
		done := make(chan rig.Response)
		go func() { done <- g.Request(zip) }()
		g.WantAsked(zip, 1)
		replaceEntries(t, list, plansForReaders)
		g.Up.Release()
		if a := <-done; a.Status != 401 {
			t.Errorf("a client without a login got %d", a.Status)
		}
		g.Want("/cached-only"+zip, 404, "", rig.As("acme"))
	})
}
