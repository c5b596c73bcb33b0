package sites

import (
	"errors"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/replicatetest"
)

// publish commits public versions.
func (n *node) publish(db *replicatetest.Database, modules ...replicatetest.Module) {
	n.t.Helper()
	ctx := n.t.Context()
	must(n.t, n.replica.SumDBs.TrustDatabase(ctx, db.Key))
	must(n.t, n.replica.SumDBs.CommitTreeHead(ctx, db.Name, db.Head(db.Size()), 0, nil))
	for _, m := range modules {
		_, err := n.replica.Publisher.ProposeManifest(ctx, db.Publication(m, db.Size()))
		must(n.t, err)
	}
}

// In this test, each name that the reader must not learn contains "secret", and each that it needs
// contains "known".
func TestRulesNameNothingBeyondTheRight(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newNode(t, private.Entry{Match: "corp.example/*/*", Served: true, Source: "secret-source"},
			private.Entry{Match: "corp.example/shop/secret-hr"}, private.Entry{Match: "secret.example"},
			private.Entry{Match: "corp.example/*/oss", Public: true}, private.Entry{Match: "open.example", Served: true, Anyone: true},
			private.Entry{Match: "late.example/*-*"})
		db := replicatetest.NewDatabase(t, "sum.example.com")
		centre.publish(db, db.AddModule("late.example/known-0", "v1.0.0", ""))
		centre.applyPolicy(`# a secret comment
rules:
- deny: &both [corp.example/bank/secret-1, corp.example/shop/known-1] # secret
- {deny: "corp.example/bank/secret-2, public.example/known-2", versions: <v2, except: corp.example/bank/secret-3}
- {deny: corp.example/bank/secret-4, reason: a secret reason}
- deny: [corp.example/shop/secret-hr/a, secret.example/a, unlisted.example/m]
- deny: [corp.example/*/known-3, corp.example/bank/oss/known-4, open.example/known-5, corp.example/s*/known-6*]
- {hold: "*", for: 7d, reason: secret}
- advisories: https://user:secret@feed.example/secret/all.zip?secret
waivers:
- {module: *both, owner: known-7, reason: r, until: 2199-01-01}
- {module: corp.example/bank/app, owner: secret, reason: r, until: 2199-01-01}
`)
		for _, path := range []string{"corp.example/shop/known-8", "public.example/known-9", "corp.example/bank/secret",
			"secret.example/m", "unlisted.example/m"} {
			centre.remove(path + "@v1.0.0")
			must(t, centre.replica.Blocks.Block(t.Context(), block(path+"@v1.1.0")))
		}
		centre.aliases[version("corp.example/bank/secret@v1.0.0")] = "corp.example/shop/known-alias"
		body := string(centre.send("nonce", "corp.example/shop").Body)
		for _, name := range []string{"secret", "unlisted", "root@host1"} {
			if strings.Contains(body, name) {
				t.Errorf("the rules contain %q:\n%s", name, body)
			}
		}
		for _, end := range strings.Fields("0 1 2 3 4 5 6 7 8 9 alias") {
			if !strings.Contains(body, "known-"+end) {
				t.Errorf("the rules lack known-%s:\n%s", end, body)
			}
		}
	})
}

// The digest must not tell a reader that something has changed beyond its right.
func TestDigestChangesOnlyWithinTheRight(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newNode(t, private.Entry{Match: "corp.example", Served: true})
		have := centre.send("nonce")
		centre.remove(removed)
		if got := centre.send("nonce"); got.Digest != have.Digest {
			t.Errorf("after a removal beyond the reader's right, the rules are %s", got.Body)
		}
		centre.remove(denied)
		if got := centre.send("nonce"); got.Digest == have.Digest || len(got.Rules.Removals) != 1 {
			t.Errorf("after the removal of a public version, the rules are %s", got.Body)
		}
	})
}

func TestSigning(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newNode(t)
		first := centre.bundle()
		centre.stop()
		centre = openNode(t, centre.dir, nil)
		if _, err := rules.Open(centre.bundle().signed, first.key, rules.KindRules); err != nil {
			t.Errorf("after a restart: %v", err)
		}
		_, err := centre.ReplaceKey(t.Context(), "root")
		must(t, err)
		if _, err := rules.Open(centre.bundle().signed, first.key, rules.KindRules); !errors.Is(err, rules.ErrUnverified) {
			t.Errorf("with the replaced key: %v, want ErrUnverified", err)
		}
		centre.stale.Store(true)
		if _, err := centre.SignRules(t.Context(), first.Collected, "nonce"); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("a stale node: %v, want ErrUnavailable", err)
		}
	})
}

func TestReplacedKeyIsRetired(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newNode(t)
		stolen, err := centre.Key(t.Context())
		must(t, err)
		_, err = centre.ReplaceKey(t.Context(), "root")
		must(t, err)

		if got, err := centre.replica.Sites.RetiredKeys(t.Context()); len(got) != 1 || got[0] != stolen {
			t.Errorf("RetiredKeys() = %q, %v, want %s", got, err, stolen)
		}
	})
}
