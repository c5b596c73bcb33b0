package web

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/layout"
)

// Browsers and terminals get setup commands for the address at which they asked.
func TestSetup(t *testing.T) {
	p := newPage(t, newFake())
	srv := httptest.NewServer(p)
	defer srv.Close()
	host := srv.Listener.Addr().String()
	get := func(edit func(*http.Request)) (*http.Response, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), "GET", srv.URL+"/", nil)
		if err != nil {
			t.Fatal(err)
		}
		edit(r)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body := make([]byte, 1<<20)
		n := 0
		for {
			m, err := resp.Body.Read(body[n:])
			if n += m; err != nil {
				return resp, string(body[:n])
			}
		}
	}
	setup := "go env -w GOPROXY=http://" + host
	if resp, body := get(func(r *http.Request) { r.Header.Set("Accept", "text/html") }); resp.StatusCode != 200 || !strings.Contains(body, setup) || !strings.Contains(body, "v1.2.3") {
		t.Errorf("page: %s\n%s", resp.Status, body)
	}
	for _, edit := range []func(*http.Request){
		func(*http.Request) {},
		func(r *http.Request) { r.Header.Set("Accept", "text/html"); r.Header.Set("User-Agent", "curl/8.5.0") },
	} {
		resp, body := get(edit)
		if resp.Header.Get("Content-Type") != "text/plain; charset=utf-8" || strings.Contains(body, "<") || !strings.Contains(body, setup+"\n") || !strings.Contains(body, "go env -u GOPROXY") {
			t.Errorf("for terminals: %v\n%s", resp.Header, body)
		}
		if strings.Join(resp.Header.Values("Vary"), ", ") != "Accept-Encoding, Accept, User-Agent" {
			t.Errorf("a cache could mix them up: %v", resp.Header)
		}
	}
	_, port, err := net.SplitHostPort(host)
	if err != nil {
		t.Fatal(err)
	}
	want := func(line string, edit func(*http.Request)) {
		t.Helper()
		if _, body := get(edit); !strings.Contains(body, line) {
			t.Errorf("%s, want %s", body, line)
		}
	}
	for _, odd := range []string{"a;rm-rf$(x)", "a:b:c", ":80", "x:", "-x", "x:99999", "::1", "[127.0.0.1]:80", "fe80::1%eth0", "a_b", strings.Repeat("x", 256)} {
		want("GOPROXY=http://localhost:"+port+"\n", func(r *http.Request) { r.Host = odd })
	}
	for _, host := range []string{"mirror.corp:3000", "mirror", "[::1]:80", "[::1]", "10.0.0.1", "10.0.0.1:1"} {
		want("GOPROXY=http://"+host+"\n", func(r *http.Request) { r.Host = host })
	}
	r := httptest.NewRequest("GET", "https://mirror.corp/", nil)
	r.TLS = &tls.ConnectionState{}
	if got := newPage(t, newFake()).setup(r).Lines; !slices.Equal(got, []string{"go env -w GOPROXY=https://mirror.corp"}) {
		t.Errorf("over TLS: %s", got)
	}
	r.Host = ""
	if got := layout.AddressOf(r).Host; got != "localhost:3000" {
		t.Errorf("without any address: %s", got)
	}
}

func TestSetupForPrivateModules(t *testing.T) {
	p := newPage(t, newFake(), func(c *Config) { c.Entries = entriesOf(t, "corp.example") })
	got := p.setupText(httptest.NewRequest("GET", "https://mirror.corp:3000/", nil))

	for _, want := range []string{"\tmodmirror login https://mirror.corp:3000\n", "into GOPRIVATE", "go env -u GOPROXY\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("a terminal is told %q, want %q in it", got, want)
		}
	}
}

// nasty is text that an attacker might choose.
const nasty = `</script><script>alert(1)</script><img src=x onerror=alert(2)>"'` + "`" + `&{{.}} javascript:alert(3)`

// Untrusted names and reasons are escaped, in pages and in events.
func TestHostileTexts(t *testing.T) {
	f := newFake()
	f.show = Cluster{Self: nasty, Leader: nasty, NotReady: nasty, WriteError: nasty, Voters: 1, Alive: 1, Problems: problem.List{{Cause: nasty}}, Zones: []Zone{{Name: nasty, Complete: day, Nodes: []Node{
		{ID: nasty, Name: nasty, Version: nasty, Role: nasty, Label: nasty, Detail: nasty, State: layout.Bad, Unreachable: true, Seen: day, Scrubbed: day, Complete: day, RTT: time.Second,
			Free: 1, Total: 3, Missing: 2, MissingBytes: 3, Lag: 4, Low: true},
	}}}}
	f.happen(Event{ID: nasty, At: day, Label: nasty, Module: nasty, Version: nasty, Kind: nasty, From: nasty, Reason: nasty, Bytes: 5, State: layout.Bad})
	p := newPage(t, f, func(c *Config) { c.Site = layout.New(layout.Config{Version: nasty}) })
	for _, path := range []string{"/", "/health", "/nope"} {
		w := ask(p, path)
		d := parsed(t, w)
		if n := len(d.all("script", "src")); n != 1 {
			t.Errorf("%s has %d scripts", path, n)
		}
		if strings.Contains(w.Body.String(), "<script>") || strings.Contains(w.Body.String(), "<img src=x") {
			t.Errorf("%s has a tag of somebody else's:\n%s", path, w.Body)
		}
	}
	for _, name := range []string{"live", "recent"} {
		var data any = p.clusterViewOf(day, f.show)
		if name == "recent" {
			data = eventsView{"", day, p.events()}
		}
		frame := string(p.renderEvent(name, data))
		for line := range strings.Lines(strings.TrimSuffix(frame, "\n")) {
			if !strings.HasPrefix(line, "data: ") && line != "event: "+name+"\n" {
				t.Errorf("event %s has the line %q", name, line)
			}
		}
		if strings.Contains(frame, "<script") || strings.Contains(frame, "<img") || !strings.Contains(frame, "alert(1)") {
			t.Errorf("event %s is %s", name, frame)
		}
	}
}

// A text with line ends cannot end an event, or begin another one.
func TestEventOfManyLines(t *testing.T) {
	f := newFake()
	f.show.Problems = problem.List{{Cause: "first\n\nevent: recent\ndata: <b>x</b>\r\rid: 7"}}
	p := newPage(t, f)
	frame := string(p.renderEvent("live", p.clusterViewOf(day, f.show)))
	if strings.Count(frame, "event:") != 2 || strings.Contains(frame, "\nevent: recent") || strings.Contains(frame, "\r") || strings.Contains(strings.TrimSuffix(frame, "\n\n"), "\n\n") {
		t.Errorf("frame is %q", frame)
	}
}

// The page describes the state of the cluster in words.
func TestHealth(t *testing.T) {
	f := newFake()
	f.show = healthy(3)
	dead := &f.show.Zones[1].Nodes[0]
	dead.State, dead.Label, dead.Detail, dead.Unreachable, dead.Seen, dead.Lag = layout.Bad, "does not respond", "no route", true, day.Add(-5*time.Minute), 17
	self := &f.show.Zones[0].Nodes[0]
	self.Role = "leader"
	self.Missing, self.MissingBytes, self.Scrubbed, self.Complete = 3, 4e6, day.Add(-72*time.Hour), day.Add(-30*time.Second)
	f.show.Alive, f.show.Problems = 2, problem.List{{Cause: "n2 does not answer: no route"}}
	f.happen(Event{ID: "1", At: day.Add(-time.Minute), Label: "refused", State: layout.Bad, Module: "example.com/bad", Version: "v1.0.0", Kind: "zip", Reason: "checksum mismatch"})
	p := newPage(t, f)
	p.now = func() time.Time { return day }
	d := parsed(t, ask(p, "/health"))
	for _, want := range []string{"1 of 3 nodes does not respond.", "another voter failure would lose the quorum", "eu ✓ healthy", "us ✕ unreachable", "n2 ✕ does not respond", "no route", "last seen 5 min ago",
		"17 changes", "3, 4.0 MB", "3 days ago", "30 s ago", "75% used, 5.0 GB of 20.0 GB free", "leader · this node", "12 345", "this node", "1 problem",
		"✕ refused example.com/bad @ v1.0.0 zip 60 s ago checksum mismatch"} {
		if !strings.Contains(d.text, want) {
			t.Errorf("the page does not say %q:\n%s", want, d.text)
		}
	}
	if n := strings.Count(d.text, "n3"); n != 1 {
		t.Errorf("the page shows the node n3 %d times, want once:\n%s", n, d.text)
	}
	if !slices.Contains(d.all("a", "href"), "/modules/example.com/bad") || !slices.Contains(d.all("form", "action"), "/search") {
		t.Errorf("links are %q", d.all("a", "href"))
	}
	for _, id := range []string{"live", "recent", "main", "q", "following"} {
		n := 0
		for _, e := range d.elements {
			if attr(e, "id") == id {
				n++
			}
		}
		if n != 1 {
			t.Errorf("%d elements have the id %s", n, id)
		}
	}
}

// The Source is asked once per second, however many readers there are.
func TestGlance(t *testing.T) {
	f := newFake()
	p := newPage(t, f)
	now := day
	p.now = func() time.Time { return now }
	for range 100 {
		ask(p, "/")
	}
	if n := f.looks(); n != 1 {
		t.Errorf("looked %d times", n)
	}
	now = now.Add(cacheAge)
	ask(p, "/")
	if n := f.looks(); n != 2 {
		t.Errorf("looked %d times, a second later", n)
	}
	ask(p, "/", func(r *http.Request) { r.Header.Del("Accept") })
	if n := f.looks(); n != 2 {
		t.Errorf("looked %d times, for a terminal", n)
	}
}

// Style, script and icon have the hash of their bytes in their names, and in the page that refers to them.
func TestAssets(t *testing.T) {
	p := newPage(t, newFake())
	d := parsed(t, ask(p, "/"))
	type ref struct{ path, integrity string }
	var refs []ref
	for _, e := range d.elements {
		switch e.Name.Local {
		case "script":
			refs = append(refs, ref{attr(e, "src"), attr(e, "integrity")})
		case "link":
			refs = append(refs, ref{attr(e, "href"), attr(e, "integrity")})
		}
	}
	if len(refs) != 4 {
		t.Fatalf("the page refers to %v", refs)
	}
	for _, r := range refs {
		w := ask(p, r.path)
		sum := sha256.Sum256(w.Body.Bytes())
		if w.Code != 200 || !strings.Contains(r.path, hex.EncodeToString(sum[:8])) {
			t.Errorf("%s: %d, and its bytes have the hash %x", r.path, w.Code, sum)
		}
		if r.integrity != "" && r.integrity != "sha256-"+base64.StdEncoding.EncodeToString(sum[:]) {
			t.Errorf("%s: the page expects %s", r.path, r.integrity)
		}
		if r.integrity == "" && path.Ext(r.path) != ".svg" {
			t.Errorf("%s: the page expects nothing", r.path)
		}
		if cc := w.Header().Get("Cache-Control"); !strings.Contains(cc, "immutable") || w.Header().Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s has %v", r.path, w.Header())
		}
		if mime := map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}[path.Ext(r.path)]; w.Header().Get("Content-Type") != mime {
			t.Errorf("%s has the type %s", r.path, w.Header().Get("Content-Type"))
		}
	}
	for _, odd := range []string{"/assets/", "/assets/page.css", "/assets/../page.go", "/assets/page.0000000000000000.css"} {
		if w := ask(p, odd); w.Code != 404 || strings.Contains(w.Header().Get("Cache-Control"), "immutable") {
			t.Errorf("%s: %d %v", odd, w.Code, w.Header())
		}
	}
}

// The Content Security Policy allows only files from this server.
func TestPolicy(t *testing.T) {
	rules := make(map[string]string)
	for rule := range strings.SplitSeq(layout.ContentPolicy, ";") {
		name, value, _ := strings.Cut(strings.TrimSpace(rule), " ")
		rules[name] = value
	}
	for name, want := range map[string]string{"default-src": "'none'", "script-src": "'self'", "style-src": "'self'", "img-src": "'self'", "connect-src": "'self'", "form-action": "'self'",
		"base-uri": "'none'", "frame-ancestors": "'none'"} {
		if rules[name] != want {
			t.Errorf("%s is %q, want %q", name, rules[name], want)
		}
		delete(rules, name)
	}
	if len(rules) > 0 {
		t.Errorf("and %v", rules)
	}
}

// A fault is never "not found", HEAD has no body, and terminals get text.
func TestFailures(t *testing.T) {
	f := newFake()
	p := newPage(t, f)
	for _, c := range []struct {
		path   string
		status int
	}{{"/", 200}, {"/health", 200}, {"/other", 404}} {
		w := ask(p, c.path)
		if w.Code != c.status {
			t.Errorf("%s: %d, want %d", c.path, w.Code, c.status)
		}
		parsed(t, w)
		w = ask(p, c.path, func(r *http.Request) { r.Method = "HEAD" })
		if w.Code != c.status || w.Body.Len() > 0 || w.Header().Get("Content-Length") == "0" {
			t.Errorf("HEAD %s: %d with %d bytes", c.path, w.Code, w.Body.Len())
		}
		if c.status >= 400 {
			w = ask(p, c.path, func(r *http.Request) { r.Header.Set("User-Agent", "curl/8") })
			if w.Header().Get("Content-Type") != "text/plain; charset=utf-8" || strings.Contains(w.Body.String(), "<") {
				t.Errorf("%s for a terminal: %s", c.path, w.Body)
			}
		}
	}
}

// A reader that disconnects does not spoil the cached state for the others.
func TestGlanceOfWhoGoesAway(t *testing.T) {
	p := newPage(t, newFake())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 { // select picks the lock or the canceled context at random
		_, err := p.cluster(ctx)
		if c, _ := p.cluster(t.Context()); len(c.Problems) > 0 || len(c.Zones) == 0 {
			t.Fatalf("after a reader went away (%v) the page has the problems %v", err, c.Problems)
		}
		p.clusterCache.updatedAt = time.Time{}
	}
}

// The health page and its events do not reveal the names of private modules.
func TestPrivateNames(t *testing.T) {
	const secret = "corp.example.com/secret"
	f := newFake()
	f.happen(Event{ID: "1", At: day, Label: "refused", Module: secret, Version: "v1.0.0", Reason: secret})
	p := newPage(t, f, func(c *Config) { c.Private = func(path string) bool { return path == secret } })
	if body := ask(p, "/health").Body.String(); strings.Contains(body, secret) {
		t.Errorf("the health page shows the name:\n%s", body)
	}
	if frame := string(p.renderEvent("recent", eventsView{"", day, p.events()})); strings.Contains(frame, "corp.example.com") {
		t.Errorf("an event shows the name: %s", frame)
	}
}

// The health page and its events have no number that counts private versions.
func TestPrivateCounts(t *testing.T) {
	f := newFake()
	f.show.Versions, f.show.OwnNames = 771, []OwnName{{Name: "sum.example.com", Signed: 772}}
	n := &f.show.Zones[0].Nodes[0]
	n.Lag, n.Missing, n.MissingBytes = 773, 774, 775
	f.happen(Event{ID: "1", At: day, Label: "arrived", Kind: "zip", Bytes: 776})
	f.happen(Event{ID: "2", At: day, Label: "damaged", State: layout.Warn, Kind: "zip", Bytes: 777})
	for _, served := range [][]string{nil, {"corp.example.com"}} {
		p := newPage(t, f, func(c *Config) { c.Entries = entriesOf(t, served...) })
		p.now = func() time.Time { return day }
		_, stream := p.hub.render(new(sentState), p.events())
		for _, text := range []string{parsed(t, ask(p, "/health")).text, string(stream)} {
			for part, want := range map[string]bool{"771": served == nil, "772": served == nil, "773": served == nil,
				"774": served == nil, "775": served == nil, "arrived": false, "777": false, "damaged": true} {
				if strings.Contains(text, part) != want {
					t.Errorf("with the private modules %q, has %q: %v\n%s", served, part, !want, text)
				}
			}
		}
	}
}

// entriesOf returns entries whose modules need a login.
func entriesOf(t *testing.T, patterns ...string) *private.List {
	var entries []private.Entry
	for _, match := range patterns {
		entries = append(entries, private.Entry{Match: match, Served: true})
	}
	l, err := private.New(entries...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestProblemLinksToItsRemedy(t *testing.T) {
	c := Cluster{Problems: problem.List{{Kind: problem.Quorum}}}
	got := string(new(Page).renderEvent("live", clusterView{Root: "/go", Cluster: c}))
	if want := `href="/go/manual/troubleshooting#no-leader"`; !strings.Contains(got, want) {
		t.Errorf("got %s, want a link with %s", got, want)
	}
}
