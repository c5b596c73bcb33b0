package sites

import (
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/remote/rules"
)

const (
	removedPublic  = "example.com/lib@v1.0.0"
	blockedPublic  = "example.com/evil@v1.0.0"
	removedPrivate = "corp.example/takeover@v1.0.0"
)

var openToAnyone = private.Entry{Match: "corp.example", Served: true, Anyone: true}

// plainBundle is what a bundle without rules carries.
type plainBundle struct {
	rules.Refusals
	key note.Verifier
}

func (n *node) plainBundle(withPrivate ...string) plainBundle {
	n.t.Helper()
	key := n.bundle().key
	r, err := n.Refusals(n.t.Context(), withPrivate)
	must(n.t, err)
	pass(time.Second)
	return plainBundle{Refusals: r, key: key}
}

func (n *node) takePlain(b plainBundle) {
	n.t.Helper()
	must(n.t, n.AdoptRefusals(n.t.Context(), b.Refusals, b.key))
	pass(time.Second)
}

// newRefusingCentre returns a centre that refuses the three versions above.
func newRefusingCentre(t *testing.T) *node {
	centre := newNode(t, openToAnyone)
	centre.remove(removedPublic)
	centre.remove(removedPrivate)
	must(t, centre.replica.Blocks.Block(t.Context(), block(blockedPublic)))
	return centre
}

func (n *node) withdrawRefusals() {
	must(n.t, n.replica.Retention.Undo(n.t.Context(), removal(removedPublic)))
	must(n.t, n.replica.Retention.Undo(n.t.Context(), removal(removedPrivate)))
	must(n.t, n.replica.Blocks.Lift(n.t.Context(), block(blockedPublic)))
}

func TestBundleWithoutRulesCarriesRefusals(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, centre, site *node){
		"it names only the requested private modules": func(t *testing.T, centre, site *node) {
			site.takePlain(centre.plainBundle("corp.example/other"))
			site.refuses(true, removedPublic, blockedPublic)
			site.refuses(false, removedPrivate)
		},
		"it undoes only what it covers": func(t *testing.T, centre, site *node) {
			site.takePlain(centre.plainBundle("*"))
			centre.withdrawRefusals()

			site.takePlain(centre.plainBundle())
			site.refuses(false, removedPublic, blockedPublic)
			site.refuses(true, removedPrivate)

			site.takePlain(centre.plainBundle("corp.example"))
			site.refuses(false, removedPrivate)
		},
		"it keeps the policy and private removals of earlier rules": func(t *testing.T, centre, site *node) {
			centre.applyPolicy("rules: [{deny: example.com/denied, reason: licence}]")
			must(t, site.take(centre.bundle()))
			centre.withdrawRefusals()

			site.takePlain(centre.plainBundle())
			site.refuses(true, "example.com/denied@v1.0.0", removedPrivate)
			site.refuses(false, removedPublic, blockedPublic)
		},
		"older bundles undo nothing": func(t *testing.T, centre, site *node) {
			plain, withRules := centre.plainBundle("*"), centre.bundle()
			pass(time.Second)
			centre.remove("example.com/late@v1.0.0")
			site.takePlain(centre.plainBundle())

			site.takePlain(plain)
			must(t, site.take(withRules))
			site.refuses(true, "example.com/late@v1.0.0")
		},
		"late bundles repeat nothing that was undone": func(t *testing.T, centre, site *node) {
			plain, withRules := centre.plainBundle("*"), centre.bundle()
			pass(time.Second)
			centre.withdrawRefusals()
			site.takePlain(centre.plainBundle())

			// The newer bundle says nothing about the private module.
			site.takePlain(plain)
			site.refuses(false, removedPublic, blockedPublic)
			site.refuses(true, removedPrivate)

			must(t, site.take(withRules))
			site.refuses(false, removedPublic, blockedPublic)
		},
		"a late bundle undoes no repeated removal": func(t *testing.T, centre, site *node) {
			site.takePlain(centre.plainBundle())
			centre.withdrawRefusals()
			late := centre.plainBundle()
			centre.remove(removedPublic)
			site.takePlain(centre.plainBundle())

			site.takePlain(late)
			site.refuses(true, removedPublic)
		},
		"neither another centre nor a wrong clock supersedes it": func(t *testing.T, centre, site *node) {
			plain, fromFuture := centre.plainBundle(), centre.plainBundle()
			fromFuture.Refusals = rules.Refusals{Issued: time.Now().AddDate(1, 0, 0)}
			site.takePlain(fromFuture)
			site.takePlain(newNode(t).plainBundle())

			site.takePlain(plain)
			site.refuses(true, removedPublic, blockedPublic)
		},
		"newer rules undo it for good": func(t *testing.T, centre, site *node) {
			plain := centre.plainBundle("*")
			site.takePlain(plain)
			centre.withdrawRefusals()

			must(t, site.take(centre.bundle()))
			site.takePlain(plain)
			site.refuses(false, removedPublic, blockedPublic, removedPrivate)
		},
		"it undoes no removal of the site or of another centre": func(t *testing.T, centre, site *node) {
			site.remove("example.com/local@v1.0.0")
			site.takePlain(centre.plainBundle("*"))

			site.takePlain(newNode(t).plainBundle("*"))
			site.takePlain(centre.plainBundle())
			site.refuses(true, "example.com/local@v1.0.0", removedPrivate)
		},
		"it omits a waived block": func(t *testing.T, centre, site *node) {
			centre.applyPolicy("rules: []\nwaivers: [{module: example.com/evil, rule: upstream-block, " +
				"owner: security, reason: false alarm, until: 2000-02-01}]")
			site.takePlain(centre.plainBundle())
			site.refuses(false, blockedPublic)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) { test(t, newRefusingCentre(t), newNode(t, openToAnyone)) })
		})
	}
}

func TestPrivateNamesOfRules(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newRefusingCentre(t)
		centre.applyPolicy("rules: [{deny: [corp.example/old-*, example.com/old], except: corp.example/old-but-good}]\n" +
			"waivers: [{module: corp.example/old-app, owner: web, reason: migration, until: 2000-02-01}]")

		got, err := centre.PrivateNames(centre.bundle().Rules)
		must(t, err)
		want := []string{"corp.example/old-*", "corp.example/old-app", "corp.example/old-but-good", "corp.example/takeover"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
