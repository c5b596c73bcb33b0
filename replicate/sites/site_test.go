package sites

import (
	"archive/zip"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
)

const denied, removed, blocked = "a.example/denied@v1.0.0", "corp.example/removed@v1.0.0", "a.example/blocked@v1.0.0"

// strictCentre returns a centre that refuses three versions, each in another way.
func strictCentre(t *testing.T) *node {
	centre := newNode(t, private.Entry{Match: "corp.example", Served: true})
	centre.applyPolicy("rules: [{deny: a.example/denied}]")
	centre.remove(removed)
	must(t, centre.replica.Blocks.Block(t.Context(), block(blocked)))
	return centre
}

func (n *node) relent() {
	n.applyPolicy("rules: []")
	must(n.t, n.replica.Retention.Undo(n.t.Context(), removal(removed)))
	must(n.t, n.replica.Blocks.Lift(n.t.Context(), block(blocked)))
}

func TestSiteObeys(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := strictCentre(t)
		edge := newEdge(centre)
		_, err := edge.replica.Publisher.ProposeManifest(t.Context(),
			replicatetest.Private(t, "corp.example/removed", "v1.0.0", "module corp.example/removed\n"))
		must(t, err)
		const own = "a.example/own@v1.0.0"
		edge.remove(own)
		centre.remove(own)

		must(t, edge.take(centre.send("nonce", "*")))
		edge.refuses(true, denied, removed, blocked)
		pass(5 * time.Second)
		if _, erase, err := edge.replica.Retention.LastDrop(t.Context(), version(removed)); !erase {
			t.Errorf("the removed zip is not to be erased: %v", err)
		}
		before := edge.applied()
		if edge.poll(centre); edge.applied() != before {
			t.Error("unchanged rules have caused a commit")
		}
		if edge.CheckOwnPolicy() == nil || centre.CheckOwnPolicy() != nil {
			t.Error("only a site that obeys must refuse its own policy")
		}

		must(t, edge.replica.Retention.Undo(t.Context(), removal(removed))) // as a node without the link could
		pass(5 * time.Second)
		edge.stop()
		var told *rules.Rules
		edge = openNode(t, edge.dir, &Link{Changed: func(r *rules.Rules) { told = r }})
		edge.refuses(true, denied, removed, blocked)
		if told == nil || told != edge.Current() || len(told.Private) != 1 || !edge.isRemoved(removed) {
			t.Errorf("after a restart, the rules are %+v", told)
		}

		centre.relent()
		must(t, centre.replica.Retention.Undo(t.Context(), removal(own)))
		edge.poll(centre)
		edge.refuses(false, denied, removed, blocked)
		edge.refuses(true, own)
	})
}

func TestSiteWithAFullDiskRefuses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := strictCentre(t)
		edge := newEdge(centre)
		edge.refuses(false, denied, removed, blocked)
		edge.full.Store(true)
		edge.poll(centre)
		pass(2 * commitTimeout)
		edge.refuses(true, denied, removed, blocked)
		edge.refuses(false, "a.example/second@v1.0.0")
		if !edge.hasProblem() || edge.isRemoved(removed) {
			t.Error("want a problem, and no commit")
		}
		centre.applyPolicy("rules: [{deny: a.example/second}]") // at the site, it has the number of the first
		edge.poll(centre)
		edge.refuses(true, "a.example/second@v1.0.0")

		edge.full.Store(false)
		pass(3 * commitTimeout)
		edge.refuses(true, "a.example/second@v1.0.0", removed, blocked)
		if edge.hasProblem() || !edge.isRemoved(removed) {
			t.Errorf("with free space, want a commit, and no problem: %v", edge.commit(t.Context()))
		}
	})
}

func TestOlderRulesNeverReplaceNewerOnes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre, site := strictCentre(t), newNode(t)
		first := centre.bundle()
		centre.relent()
		lax := centre.bundle()
		centre.remove(removed)
		second := centre.bundle()
		centre.remove("a.example/other@v1.0.0")
		between := centre.bundle()
		must(t, centre.replica.Retention.Undo(t.Context(), removal("a.example/other@v1.0.0")))
		third := centre.bundle() // equal to the second
		for _, m := range []message{first, second, second, third, second} {
			must(t, site.take(m))
		}
		site.stop()
		site = openNode(t, site.dir, nil)
		for _, m := range []message{lax, between} {
			if err := site.take(m); !errors.Is(err, ErrOlder) {
				t.Errorf("Adopt = %v, want ErrOlder", err)
			}
		}
		site.refuses(true, removed)

		restored := newNode(t) // another id, and a lower index
		must(t, site.take(restored.bundle()))
		site.refuses(false, removed)
		if err := site.take(third); !errors.Is(err, ErrOlder) {
			t.Errorf("from before the restore: %v, want ErrOlder", err)
		}
	})
}

func TestSiteTakesOnlySignedRules(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre, site := strictCentre(t), newNode(t)
		good := centre.bundle()
		altered, foreign, otherKind := good, site.bundle(), good
		altered.Body = bytes.Replace(good.Body, []byte("denied"), []byte("denier"), 1)
		foreign.key = good.key
		otherKind.signed, _ = centre.Sign(t.Context(), rules.KindBundle, "nonce", good.Body)
		for _, m := range []message{altered, foreign, otherKind} {
			if err := site.take(m); !errors.Is(err, rules.ErrUnverified) || site.Current() != nil {
				t.Errorf("Adopt = %v, want ErrUnverified", err)
			}
		}
	})
}

// A statement with the highest index and time, from the thief of a key, ends with that key.
func TestNewKeyEndsForgedRules(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := strictCentre(t)
		edge, forged := newEdge(centre), centre.send("nonce")
		stolen, at, err := centre.replica.Sites.SigningKey(t.Context())
		must(t, err)
		signer, _ := note.NewSigner(stolen.Signer)
		forged.signed, err = rules.Sign(signer, rules.Statement{Kind: rules.KindRules, Cluster: at.Cluster, Index: 1 << 62,
			Issued: now().AddDate(100, 0, 0), For: "nonce", Digest: forged.Digest})
		must(t, err)
		must(t, edge.take(forged))
		pass(5 * time.Second)
		edge.refuses(false, removed)

		_, err = centre.ReplaceKey(t.Context(), "root")
		must(t, err)
		edge.poll(centre)
		edge.stop()
		openNode(t, edge.dir, centre.link()).refuses(true, removed)
	})
}

func TestSiteWithoutALinkKeepsItsOwnPolicy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre, site := newNode(t), newNode(t)
		site.applyPolicy("rules: [{deny: a.example/denied}]")
		must(t, site.take(centre.bundle()))
		site.refuses(true, denied)
		centre.applyPolicy("rules: [{deny: a.example/other}]")
		must(t, site.take(centre.bundle()))
		site.refuses(false, denied)
	})
}

func TestDecisionsAboutShadowedVersions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre, site := newNode(t, private.Entry{Match: "corp.example", Served: true}), newNode(t)
		db := replicatetest.NewDatabase(t, "sum.example.com")
		ours, theirs := db.AddModule("corp.example/m", "v1.0.0", ""), db.AddModule("corp.example/m", "v1.1.0", "")
		centre.publish(db, ours, theirs)
		site.publish(db, ours)
		for m, o := range map[string]artifact.Ownership{"v1.0.0": artifact.Adopted, "v1.1.0": artifact.Disowned} {
			must(t, centre.replica.Blocks.Decide(t.Context(), catalog.OwnershipCommand{Path: "corp.example/m",
				Versions: []string{m}, Ownership: o, Time: now(), By: "root"}))
		}
		must(t, site.take(centre.bundle()))
		if public, err := site.replica.Catalog.PublicVersions(t.Context(), "corp.example/m"); public["v1.0.0"] != artifact.Adopted {
			t.Errorf("the site has %v, %v, want v1.0.0 adopted", public, err)
		}
		site.refuses(true, "corp.example/m@v1.1.0")
	})
}

func TestFeedsComeByDigest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre, file := newNode(t), filepath.Join(t.TempDir(), "secret-feed.json")
		write := func(bad string) []byte {
			feed := fmt.Appendf(nil, `[{"id":"MAL-1","affected":[{"package":{"ecosystem":"Go","name":%q},"versions":["1.0.0"]}]}]`, bad)
			must(t, os.WriteFile(file, feed, 0o600))
			pass(time.Minute)
			return feed
		}
		first := write("a.example/first")
		centre.applyPolicy("rules: [{advisories: " + file + "}]")
		edge, inner, m := newEdge(centre), newNode(t), centre.bundle()
		if strings.Contains(string(m.Body), "secret-feed") {
			t.Errorf("the rules name the source:\n%s", m.Body)
		}
		edge.poll(centre)
		edge.refuses(true, "a.example/first@v1.0.0")

		must(t, inner.take(m))
		pass(time.Minute)
		inner.refuses(false, "a.example/first@v1.0.0") // it could read the centre's file, and must not
		if st := inner.feeds.Status(); len(st) != 1 || st[0].Error == "" {
			t.Errorf("without the feed, the status is %+v", st)
		}
		second, digest := write("a.example/second"), artifact.DigestOf(first).String()
		digest = digest[len(digest)-64:]
		if err := inner.PutFeed(t.Context(), digest, bytes.NewReader(second)); err == nil {
			t.Error("PutFeed accepts other bytes")
		}
		if err := inner.PutFeed(t.Context(), strings.Repeat("0", 64), bytes.NewReader(second)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("PutFeed of a feed that the rules do not name: %v", err)
		}
		must(t, inner.PutFeed(t.Context(), digest, bytes.NewReader(first)))
		inner.stop()
		openNode(t, inner.dir, nil).refuses(true, "a.example/first@v1.0.0")

		edge.poll(centre)
		edge.refuses(true, "a.example/second@v1.0.0")
		edge.refuses(false, "a.example/first@v1.0.0")
	})
}

// The company's own advisories can have the form of a vulnerability database, too.
func TestSiteServesTheVulnDBOfItsCentre(t *testing.T) {
	simulate(t, func(t *testing.T) {
		write := func(file, id string) {
			var b bytes.Buffer
			z := zip.NewWriter(&b)
			for name, text := range map[string]string{"index/modules.json": "[]", "ID/" + id + ".json": `{"id":"` + id +
				`","affected":[{"package":{"ecosystem":"Go","name":"a.example/m"},"versions":["1.0.0"]}]}`} {
				w, err := z.Create(name)
				must(t, err)
				fmt.Fprint(w, text)
			}
			must(t, errors.Join(z.Close(), os.WriteFile(file, b.Bytes(), 0o600)))
		}
		var dir, public, own string
		for own == "" || advisory.SignedSource(own) > advisory.SignedSource(public) { // own is first at the site
			dir = t.TempDir()
			public, own = filepath.Join(dir, vulnDBFile), filepath.Join(dir, "own.zip")
		}
		write(public, "GO-1")
		write(own, "CORP-1")
		centre := openNode(t, dir, nil)
		centre.applyPolicy("rules: [{advisories: " + own + "}]")
		edge := newEdge(centre)
		edge.poll(centre)
		for name, want := range map[string]int{"ID/GO-1.json": 200, "ID/CORP-1.json": 404} {
			w := httptest.NewRecorder()
			if edge.feeds.ServeVulnDB(w, httptest.NewRequest("GET", "/", nil), name, advisory.Rights{}); w.Code != want {
				t.Errorf("%s: %d, want %d", name, w.Code, want)
			}
		}
	})
}

func TestRulesTooLargeToCommitAreInForce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newNode(t)
		edge, m := newEdge(centre), centre.send("nonce")
		var large rules.Rules
		for i := range catalog.MaxAdopted / 100 {
			noise := make([]byte, 120)
			rand.Read(noise)
			large.Removals = append(large.Removals,
				rules.Refusal{Module: "a.example/m", Version: fmt.Sprint("v1.0.", i), Time: now(), Reason: fmt.Sprintf("%x", noise)})
		}
		var err error
		m.Body, err = large.Encode()
		must(t, err)
		m.signed, err = centre.Sign(t.Context(), rules.KindRules, "nonce", m.Body)
		must(t, err)
		must(t, edge.take(m))
		pass(time.Second)
		edge.refuses(true, "a.example/m@v1.0.7")
		if !edge.hasProblem() {
			t.Error("the site reports no problem")
		}

		edge.poll(centre)
		edge.refuses(false, "a.example/m@v1.0.7")
		if edge.hasProblem() {
			t.Error("the problem outlasts the large rules")
		}
	})
}

// A site must not skip a kind of refusal that it does not know.
func TestRulesOfNewerProtocol(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := newNode(t)
		edge, inner := newEdge(centre), newNode(t)

		var err error
		m := centre.bundle()
		m.Rules.Needs = rules.Protocol + 1
		m.Body, err = m.Rules.Encode()
		must(t, err)
		m.Digest = sha256.Sum256(m.Body)
		m.signed, err = centre.SignRules(t.Context(), m.Collected, rules.ForBundle)
		must(t, err)

		if err := inner.take(m); err == nil || inner.Current() != nil {
			t.Errorf("the import of the rules returns %v", err)
		}

		must(t, edge.take(m))
		var found problem.List
		edge.Problems(&found)
		problems := len(found)
		if edge.CheckProtocol() == nil || problems != 1 {
			t.Errorf("the edge has %d problems, and the error %v", problems, edge.CheckProtocol())
		}

		edge.poll(centre)
		must(t, edge.CheckProtocol())
	})
}

// Rules arrive during the pause after a commit, and the edge stops.
func TestStopLosesNoRules(t *testing.T) {
	simulate(t, func(t *testing.T) {
		centre := strictCentre(t)
		edge := newEdge(centre)
		must(t, edge.take(centre.send("first", "*")))
		pass(reconcilePause / 4)

		const late = "a.example/late@v1.0.0"
		centre.remove(late)
		must(t, edge.take(centre.send("second", "*")))
		edge.refuses(true, late)
		edge.stop()

		openNode(t, edge.dir, &Link{}).refuses(true, late)
	})
}
