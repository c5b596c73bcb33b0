//go:build browser

package browser

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/manual"
	"modmirror/mirror/web/pages"
	"modmirror/mirror/web/stored"
	"modmirror/mirror/web/stored/storedtest"
)

// stage is a fake mirror with data that the test sets.
type stage struct {
	mu      sync.Mutex
	cluster web.Cluster // mu guards this and the following fields
	events  []web.Event
	more    chan struct{}
	stored  *storedtest.Fake
}

func (s *stage) Cluster(context.Context) web.Cluster {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cluster
}

func (s *stage) Events() ([]web.Event, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.events, s.more
}

func (s *stage) Position() int64 { return int64(len(s.stored.All())) }

func (s *stage) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for i, mv := range s.stored.All()[from:] {
			man := artifact.Manifest{Module: mv, Zip: artifact.RefOf([]byte("zip"))}
			if !yield(artifact.Change{Seq: from + int64(i), At: time.Now(), Manifest: man}, nil) {
				return
			}
		}
	}
}

func (s *stage) copies(ctx context.Context, mvs []module.Version) ([]pages.Copies, error) {
	c := pages.Copies{Committed: time.Now().Add(-time.Hour)}
	for _, z := range s.Cluster(ctx).Zones {
		for _, n := range z.Nodes {
			c.Holders = append(c.Holders, pages.Holder{Node: n.Name, Zone: z.Name, Holds: n.Missing == 0, Known: !n.Unreachable})
		}
	}
	return slices.Repeat([]pages.Copies{c}, len(mvs)), nil
}

// who returns ledger rows with long names.
func who(*http.Request) (ledger.Answer, error) {
	row := ledger.Row{Client: "person " + strings.Repeat("long.", 6) + "name@example.com", First: time.Now(), Last: time.Now(), Count: 123456,
		Module: "github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2", Version: "v0.3.1-0.20261126170000-0123456789ab",
		Refused: "deny github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2 <v1.2.3"}
	return ledger.Answer{Rows: []ledger.Row{row, row}}, nil
}

// crowded returns nine nodes with long names in three zones. One is dead, and one is behind.
func crowded() web.Cluster {
	now := time.Now()
	c := web.Cluster{Self: "mirror-fra-1", Leader: "mirror-fra-2", Voters: 5, Alive: 4, Versions: 1_284_302,
		Problems: problem.List{{Cause: "mirror-sgp-3.asia-southeast.mirrors.corp.example.com does not respond: connection refused"}}}
	for i, z := range []string{"eu-central-frankfurt-1", "us-east", "ap-southeast"} {
		zone := web.Zone{Name: z, Current: i != 1, Complete: now.Add(-22 * time.Minute)}
		for j := range 3 {
			n := web.Node{ID: fmt.Sprintf("id%d%d", i, j), Name: fmt.Sprintf("mirror-%s-%d", []string{"fra", "iad", "sgp"}[i], j+1), Version: "v1.4.2-18-g828a59e", Role: "voter", Label: "healthy",
				RTT: time.Duration(i*40+1) * time.Millisecond, Free: 212_000_000_000, Total: 480_000_000_000, Scrubbed: now.Add(-50 * time.Hour), Current: true}
			switch {
			case i == 0 && j == 0:
				n.Self = true
			case i == 0 && j == 1:
				n.Role = "leader"
			case j == 2 && i < 2, i == 2 && j > 0:
				n.Role = "replica"
			}
			if i == 1 && j == 2 {
				n.Current = false
				n.State, n.Label, n.Detail, n.Missing, n.MissingBytes, n.Lag, n.Complete, n.Low, n.Free = layout.Warn, "behind", "it has waited for blobs for 22 minutes", 311, 2_400_000_000, 1204, now.Add(-22*time.Minute), true, 9_000_000_000
			}
			if i == 2 && j == 2 {
				n.Name = "mirror-sgp-3.asia-southeast.mirrors.corp.example.com"
				n.State, n.Label, n.Detail, n.Unreachable, n.Seen, n.Lag, n.RTT = layout.Bad, "unreachable", "connection refused", true, now.Add(-7*time.Minute), 88, 0
			}
			zone.Nodes = append(zone.Nodes, n)
		}
		c.Zones = append(c.Zones, zone)
	}
	return c
}

func busy() (out []web.Event) {
	for i, m := range []string{"golang.org/x/text", "github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2", "gopkg.in/yaml.v3", "github.com/BurntSushi/toml", "example.com/tampered", "k8s.io/api"} {
		e := web.Event{ID: fmt.Sprint(100 - i), At: time.Now().Add(-time.Duration(i*i*7) * time.Second), Label: "stored", Module: m, Version: "v1.2.3", Kind: "zip", Bytes: 1_300_000, From: "upstream proxy.corp.example.com"}
		if i == 4 {
			e.State, e.Label, e.Reason = layout.Bad, "refused", "checksum mismatch: upstream h1:Z7BAhNWGZ5gXhUM0WY2dPUYvAx2LUvSCyoEgnk2m7qE=, sumdb h1:3uUn5rBnFWHCrXUCbpBUcEfYQQAbXkXUuP6VZ1FRlws= (zip): refused"
		}
		out = append(out, e)
	}
	return out
}

// newPages returns a stage and the handler of its pages.
func newPages(t *testing.T) (*stage, http.Handler) {
	t.Helper()
	s := &stage{cluster: crowded(), events: busy(), more: make(chan struct{}), stored: storedtest.New()}
	files := map[string]string{"README.md": "# text\n\n|a|b|\n|-|-|\n|[c](a.go)|`d`|\n", "a.go": "// Package text is fine.\npackage text\n"}
	s.stored.Add("golang.org/x/text@v0.3.0", files).Advisories = []stored.Advisory{{Advisory: advisory.Advisory{ID: "GO-2026-1"}, Fixed: "v0.3.2"}}
	s.stored.Add("golang.org/x/text@v0.3.1-0.20261126170000-0123456789ab", files).Refusal = &artifact.PolicyError{Rule: "deny", Reason: "it is broken"}
	site, modules := layout.New(layout.Config{Version: "v1.4.2-18-g828a59e"}), s.stored.Modules()
	p, err := web.New(web.Config{Source: s, Site: site, Modules: modules, Who: who, Usage: exampleFigures,
		Private:  func(string) bool { return false },
		HasToken: func(*http.Request) bool { return false },
		GOSUMDB:  func(context.Context) string { return "" },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	mux := http.NewServeMux()
	mux.Handle("/", p)
	mux.Handle("/manual/", manual.Handler(site))
	mux.Handle("/modules/", pages.NewOverview(pages.OverviewConfig{Site: site, Modules: modules, Copies: s.copies}))
	return s, mux
}

func newStage(t *testing.T) (*stage, string) {
	t.Helper()
	s, pages := newPages(t)
	srv := httptest.NewServer(pages)
	t.Cleanup(srv.CloseClientConnections)
	t.Cleanup(srv.Close)
	return s, srv.URL
}

// change modifies the stage, and wakes the event streams.
func (s *stage) change(f func(*stage)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s)
	close(s.more)
	s.more = make(chan struct{})
}

// Nine nodes with long names fit into any window, and are accessible in both colour schemes.
func TestBrowserLooks(t *testing.T) {
	t.Parallel()
	_, url := newStage(t)
	b := newBrowser(t)
	b.may(url + "/modules/example")
	for name, path := range map[string]string{
		"home": "/", "health": "/health", "who": "/who?q=*", "error": "/modules/example",
		"module": "/modules/golang.org/x/text", "versions": "/modules/golang.org/x/text?tab=versions",
		"manual": "/manual/checksum-database", "manual-search": "/manual/search?q=witnesses",
	} {
		b.open(url + path)
		b.wantAccessible("stage-" + name)

		// axe cannot tell the contrast of a text that overlaps another element.
		for _, scheme := range []string{"light", "dark"} {
			b.screen(768, 900, scheme)
			b.fits(name)
			b.legible(name + "-" + scheme)
		}
	}

	if light, dark := b.background("light"), b.background("dark"); light == dark {
		t.Errorf("light and dark have the same background %s", light)
	}
}

// background returns the colour of the page.
func (b *browser) background(scheme string) string {
	b.t.Helper()
	b.screen(1280, 900, scheme)
	return eval[string](b, "getComputedStyle(document.body).backgroundColor")
}

// legible fails the test if a text has less contrast than WCAG 2 requires at level AA.
func (b *browser) legible(what string) {
	b.t.Helper()
	for _, poor := range eval[[]string](b, contrastJS) {
		b.t.Errorf("%s: too little contrast: %s", what, poor)
	}
	if n := eval[int](b, "document.body.innerText.length"); n < 50 {
		b.t.Errorf("%s: the page has %d letters", what, n)
	}
}

// contrastJS returns the texts with a contrast below 4.5, or below 3 if large (WCAG 2.2, 1.4.3).
const contrastJS = `(() => {
	const parse = (s) => { const m = s.match(/[\d.]+/g).map(Number); return m.length > 3 ? m : [...m, 1]; };
	const over = (top, under) => [0, 1, 2].map((i) => top[i] * top[3] + under[i] * (1 - top[3])).concat(1);
	const behind = (e) => {
		const layers = [];
		for (; e; e = e.parentElement) layers.push(parse(getComputedStyle(e).backgroundColor));
		return layers.reverse().reduce((under, top) => over(top, under), [255, 255, 255, 1]);
	};
	const channel = (v) => (v /= 255) <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4;
	const luminance = (c) => 0.2126 * channel(c[0]) + 0.7152 * channel(c[1]) + 0.0722 * channel(c[2]);
	const poor = [];
	const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
	for (let n = walk.nextNode(); n; n = walk.nextNode()) {
		const e = n.parentElement, text = n.nodeValue.trim();
		if (!text || !e.checkVisibility()) continue;
		const style = getComputedStyle(e), back = behind(e);
		const a = luminance(over(parse(style.color), back)), b = luminance(back);
		const ratio = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
		const px = parseFloat(style.fontSize), large = px >= 24 || px >= 18.66 && style.fontWeight >= 700;
		if (ratio < (large ? 3 : 4.5)) poor.push(ratio.toFixed(2) + " of " + text.slice(0, 40));
	}
	return poor;
})()`

// The page updates in place. Unchanged elements keep their identity and focus, and screen readers
// announce a new event once. If the stream breaks, the page says so and reconnects.
func TestBrowserUpdates(t *testing.T) {
	t.Parallel()
	s, url := newStage(t)
	b := newBrowser(t)
	b.open(url + "/health")
	b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
	eval[bool](b, `(window.card = document.querySelector('[data-key="id11"]'), window.other = document.querySelector('[data-key="100"]'), window.added = 0,
		new MutationObserver((all) => { for (const m of all) for (const n of m.addedNodes) if (n.nodeName === "LI") added++; }).observe(document.querySelector(".events"), { childList: true }),
		document.querySelector('[data-key="99"] a').focus(), true)`)
	s.change(func(s *stage) {
		s.events = append([]web.Event{{ID: "101", At: time.Now(), Label: "refused", State: layout.Bad, Module: "example.com/<b>new</b>", Version: "v1.0.0", Reason: "a <script>reason</script>"}}, s.events...)
	})
	b.waitFor("event", `document.querySelector(".events li").innerText.includes("example.com/<b>new</b>")`)
	if !eval[bool](b, `other.isConnected && document.activeElement === document.querySelector('[data-key="99"] a') && added === 1`) {
		t.Errorf("an event changed what was there: %s", eval[string](b, `[other.isConnected, document.activeElement.outerHTML, added].join(" ")`))
	}
	s.change(func(s *stage) {
		n := &s.cluster.Zones[1].Nodes[1]
		n.State, n.Label, n.Unreachable, n.Detail = layout.Bad, "unreachable", true, "no route to host"
		s.cluster.Alive--
		s.cluster.Zones[0].Nodes = s.cluster.Zones[0].Nodes[1:]
	})
	b.waitFor("dead node", `card.classList.contains("bad") && card.innerText.includes("unreachable") && card.innerText.includes("no route to host")`)
	b.waitFor("sentence", `document.querySelector(".sentence").innerText.includes("2 of 8 nodes do not respond")`)
	if !eval[bool](b, `card.isConnected && card === document.querySelector('[data-key="id11"]') && !document.querySelector('[data-key="id00"]')`) {
		t.Error("the card is another element, or that of a node that left is there")
	}
	s.change(func(s *stage) { s.events[0].At = time.Now().Add(-70 * time.Second) })
	b.wantSameAges()

	s.change(func(s *stage) {
		s.cluster.Problems, s.cluster.Zones = nil, s.cluster.Zones[2:]
		s.cluster.Zones[0].Nodes = s.cluster.Zones[0].Nodes[:2]
		s.events = nil
	})
	b.waitFor("quiet page", `!document.querySelector(".problems") && document.querySelectorAll(".node").length === 2 && document.querySelector(".nothing").checkVisibility() && !document.querySelector(".events li")`)
}

// wantSameAges checks that the script and the server format ages alike.
func (b *browser) wantSameAges() {
	b.t.Helper()
	const now = `[...document.querySelectorAll("main time")].map((t) => t.dateTime + " " + t.textContent)`
	b.waitFor("same ages as the server's", `(async () => {
		const r = await fetch("/health", { headers: { Accept: "text/html" } });
		const d = new DOMParser().parseFromString(await r.text(), "text/html");
		const theirs = [...d.querySelectorAll("main time")].map((t) => t.dateTime + " " + t.textContent);
		return JSON.stringify(theirs) === JSON.stringify(`+now+`);
	})()`)
}

// The page reports a broken stream, and reconnects.
func TestBrowserReconnects(t *testing.T) {
	t.Parallel()
	s, p := newPages(t)
	var broken atomic.Bool
	refused := make(chan struct{}, 1)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if broken.Load() && r.URL.Path == "/events" {
			w.WriteHeader(http.StatusServiceUnavailable)
			select {
			case refused <- struct{}{}:
			default:
			}
			return
		}
		p.ServeHTTP(w, r)
	}))
	defer srv.Close()
	defer srv.CloseClientConnections()
	b := newBrowser(t)
	b.may("503 (Service Unavailable)")
	b.may("net::ERR_")
	b.open(srv.URL + "/health")
	b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
	broken.Store(true)
	srv.CloseClientConnections()
	b.waitFor("word of it", `document.getElementById("following").textContent.includes("connection lost")`)
	b.shot("stage-lost")
	select {
	case <-refused: // the browser itself does not retry after a refusal
	case <-time.After(patient):
		t.Fatal("the browser did not come again")
	}
	broken.Store(false)
	s.change(func(s *stage) { s.cluster.Problems = problem.List{{Cause: "something new"}} })
	b.waitFor("stream again", `document.getElementById("following").textContent === "live" && document.querySelector(".problems").innerText.includes("something new")`)
}

// Every control is reachable by keyboard and has a name for screen readers. The page respects
// prefers-reduced-motion.
func TestBrowserAccess(t *testing.T) {
	t.Parallel()
	s, url := newStage(t)
	b := newBrowser(t)
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-reduced-motion", Value: "reduce"}}})
	b.open(url + "/health")
	b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
	s.change(func(s *stage) {
		s.events = append([]web.Event{{ID: "101", At: time.Now(), Label: "stored", Module: "example.com/new"}}, s.events...)
	})
	b.waitFor("event", `document.querySelector('[data-key="101"]')`)
	if n := eval[int](b, "document.getAnimations().length"); n > 0 {
		t.Errorf("%d things move", n)
	}
	act(b, chromedp.KeyEvent("\t"))
	if !eval[bool](b, `document.activeElement.className === "skip" && document.activeElement.getBoundingClientRect().top >= 0`) {
		t.Errorf("the first stop is %s", eval[string](b, "document.activeElement.outerHTML"))
	}
	seen := make(map[string]bool)
	for range 60 {
		act(b, chromedp.KeyEvent("\t"))
		seen[eval[string](b, `document.activeElement.id || document.activeElement.textContent`)] = true
	}
	for _, want := range []string{"q", "Search", "Manual", "golang.org/x/text", "Status as JSON"} {
		if !seen[want] {
			t.Errorf("the keyboard does not reach %q: %v", want, seen)
		}
	}
	roles := make(map[string]int)
	for _, n := range call(b, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{}).Nodes {
		if n.Ignored || n.Role == nil {
			continue
		}
		role := strings.Trim(string(n.Role.Value), `"`)
		roles[role]++
		switch role {
		case "link", "button", "searchbox", "article", "region", "navigation", "heading", "log":
			if n.Name == nil || strings.Trim(string(n.Name.Value), `"`) == "" {
				t.Errorf("a %s has no name", role)
			}
		}
	}
	for role, want := range map[string]int{"banner": 1, "main": 1, "contentinfo": 1, "search": 1, "log": 1, "article": 9, "status": 1, "searchbox": 1} {
		if roles[role] != want {
			t.Errorf("%d elements are a %s, want %d: %v", roles[role], role, want, roles)
		}
	}
	if label := eval[string](b, `document.getElementById("q").labels[0]?.textContent || ""`); !strings.Contains(label, "stored modules") {
		t.Errorf("the search field is called %q", label)
	}
	levels := eval[[]int](b, `[...document.querySelectorAll("h1,h2,h3,h4,h5,h6")].map((h) => Number(h.nodeName[1]))`)
	for i, level := range levels {
		if i == 0 && level != 1 || i > 0 && level > levels[i-1]+1 {
			t.Errorf("the headings have the levels %v", levels)
			break
		}
	}
	if plain := eval[[]string](b, `[...document.querySelectorAll(".pill")].filter((p) => !p.textContent.replace(/[^a-z]/gi, "")).map((p) => p.outerHTML)`); len(plain) > 0 {
		t.Errorf("a state has no words: %s", plain)
	}
}
