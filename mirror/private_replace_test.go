package mirror

import (
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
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
		runInBubble(t, name, func(t *testing.T) {
			list := new(private.List)
			replaceEntries(t, list, before...)
			g := newRig(t, func(c *setup) { c.Private, c.Access = list, doors{} })
			g.add(plans)
			wantAll := func(status int) {
				t.Helper()
				for _, file := range []string{"@v/list", "@latest", "@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip"} {
					g.want("/example.com/plans/"+file, status, "")
					g.want("/example.com/plans/"+file, status, "") // from memory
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
		g := newRig(t, func(c *setup) { c.Private, c.Access = list, doors{} })
		g.want("/example.com/plans/@v/list", 404, "")
		g.add(plans)
		replaceEntries(t, list, plansForReaders)
		g.want("/example.com/plans/@v/list", 200, "v1.0.0", as("acme"))

		g.add(strings.Replace(plans, "v1.0.0", "v1.1.0", 1))
		moved := plansForReaders
		moved.Source = "another"
		replaceEntries(t, list, moved)
		g.want("/example.com/plans/@v/list", 200, "v1.1.0", as("acme"))
	})
}

// A request that waits for its source is checked again, and the public version is not stored.
func TestEntryArrivesDuringFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := new(private.List)
		g := newRig(t, func(c *setup) { c.Private, c.Access, c.NoLookAhead = list, doors{}, true })
		mv := g.add(plans)
		g.up.Stall(mv, artifact.Zip, 1)
		const zip = "/example.com/plans/@v/v1.0.0.zip"
		done := make(chan answered)
		go func() { done <- g.get(zip) }()
		g.wantAsked(zip, 1)
		replaceEntries(t, list, plansForReaders)
		g.up.Release()
		if a := <-done; a.status != 401 {
			t.Errorf("a client without a login got %d", a.status)
		}
		g.want("/cached-only"+zip, 404, "", as("acme"))
	})
}
