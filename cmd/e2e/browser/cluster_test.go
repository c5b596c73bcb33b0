//go:build browser

package browser

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// The pages of a cluster in three zones show stored and refused modules, and a dead node, without
// a reload. A search leads to the hashes. Everything is readable without JavaScript and on a
// phone.
func TestBrowserCluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	bad := s.Add("example.com/tampered@v1.0.0\n-- go.mod --\nmodule example.com/tampered\n-- a.go --\npackage tampered\n")
	s.Upstream.Tamper(bad, artifact.Zip, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	for i, n := range s.Nodes {
		n.Extra = []string{"--zone", []string{"eu-central", "us-east", "ap-south"}[i]}
	}
	s.StartNodes()
	s.WaitVoters(3)
	first := s.Nodes[0]

	b := newBrowser(t)
	b.screen(1280, 900, "light")
	b.open(first.URL + "/health")
	b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
	b.waitFor("healthy cluster", `document.querySelector(".sentence").innerText.includes("All 3 nodes in 3 zones are healthy")`)
	b.says("#main", "eu-central", "us-east", "ap-south", "leader", "this node", "% used", harness.DatabaseName, "the cluster tolerates 1 voter failure")
	eval[int](b, "window.loaded = 1")

	if _, err := s.Download(first.URL, harness.App); err != nil {
		t.Fatal(err)
	}
	b.waitFor("ingest", `[...document.querySelectorAll(".events li")].some((e) => e.innerText.includes("stored") && e.innerText.includes("example.com/hello") && e.innerText.includes("zip"))`)
	if status, body := s.Get(first.Process, harness.ArtifactPath(bad, artifact.Zip)); status != http.StatusForbidden {
		t.Fatalf("the tampered zip: %d %s", status, body)
	}
	if !eval[bool](b, "window.loaded === 1") {
		t.Error("the page was loaded again")
	}
	seer := waitRefusingNode(s, "example.com/tampered")
	b.open(seer.URL + "/health")
	b.waitFor("refusal", `[...document.querySelectorAll(".events li")].some((e) => e.innerText.includes("refused") && e.innerText.includes("example.com/tampered") && e.innerText.includes("zip"))`)
	b.waitFor("what came in", `[...document.querySelectorAll(".events li")].some((e) => e.innerText.includes("stored") && e.innerText.includes("example.com/hello"))`)
	b.waitFor("end of what is missing", `[...document.querySelectorAll(".node")].length === 3 && [...document.querySelectorAll(".node")].every((n) => /Missing blobs\s*none/.test(n.innerText))`)
	b.fits("the cluster")
	b.legible("the cluster")

	b.searchModule(s, "example.com/hello")

	last := s.Nodes[2]
	if last == seer {
		last = s.Nodes[1]
	}
	b.open(seer.URL + "/health")
	b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
	eval[int](b, "window.loaded = 2")
	last.Kill()
	b.waitFor("dead node", fmt.Sprintf(`document.querySelector('[aria-label="Node %s"]').innerText.includes("unreachable")`, last.Name))
	b.waitFor("sentence", `document.querySelector(".sentence").innerText.includes("1 of 3 nodes does not respond")`)
	b.says(fmt.Sprintf(`[aria-label="Zone %s"] header`, last.Extra[1]), "unreachable")
	if !eval[bool](b, "window.loaded === 2") {
		t.Error("the page was loaded again")
	}
	for _, scheme := range []string{"light", "dark"} {
		b.screen(1280, 900, scheme)
		b.legible("a dead node, " + scheme)
		b.shot("cluster-" + scheme)
	}
	b.screen(360, 800, "light")
	b.fits("the cluster on a phone")
	b.shot("cluster-phone")

	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	b.open(seer.URL + "/health")
	b.says("#main", "1 of 3 nodes does not respond", "example.com/hello", "example.com/tampered", "refused", "reload to update")
	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: false})
}

// waitRefusingNode returns the node that refused an artifact of a module, which is the module's
// owner.
func waitRefusingNode(s *harness.Cluster, path string) (n *harness.Node) {
	s.T.Helper()
	s.WaitFor("refusal of "+path, func() bool {
		for _, n = range s.Nodes {
			if _, body := s.GetHTML(n.Process, "/health"); strings.Contains(body, "refused") && strings.Contains(body, path) {
				return true
			}
		}
		return false
	}, func() string { return "" })
	return n
}

// says fails the test unless an element shows all texts.
func (b *browser) says(selector string, texts ...string) {
	b.t.Helper()
	shown := act(b, chromedp.Text(selector, chromedp.NodeVisible))
	for _, want := range texts {
		if !strings.Contains(shown, want) {
			b.t.Errorf("%s does not say %q:\n%s", selector, want, shown)
		}
	}
}

// searchModule searches for a part of a module's path in the browser, and reads the module's page.
func (b *browser) searchModule(s *harness.Cluster, path string) {
	b.t.Helper()
	act(b, chromedp.SendKeys("#q", strings.ToUpper(path[3:])+"\r"))
	b.waitFor("result", fmt.Sprintf(`location.pathname === "/search" && [...document.querySelectorAll(".results a")].some((a) => a.textContent === %q)`, path))
	b.fits("results")
	act(b, chromedp.Click(fmt.Sprintf(`.results a[href="/modules/%s"]`, path)))
	b.waitFor("page of the module", `location.pathname.startsWith("/modules/") && document.querySelector("#proof")`)
	b.open(eval[string](b, "location.origin") + "/modules/" + path + "@v1.0.0?tab=versions")
	for _, m := range s.Upstream.Versions() {
		if m.Path != path || m.Version != "v1.0.0" {
			continue
		}
		zip, mod := s.Upstream.Sums(m)
		b.says("#main", m.Version, zip, mod, artifact.DigestOf(s.Upstream.Artifact(m, artifact.Zip)).String(), "of "+harness.DatabaseName, "n1", "n2", "n3", "eu-central")
	}
	b.fits("a module")
	b.legible("a module")
	b.shot("cluster-module")
	proof := eval[string](b, `[...document.querySelectorAll("a")].find((a) => a.textContent === "Proof as JSON").href`)
	if body, err := harness.BodyOf(http.DefaultClient, proof); err != nil || !strings.Contains(string(body), `"treeHead"`) {
		b.t.Errorf("%s: %v %.200s", proof, err, body)
	}
}
