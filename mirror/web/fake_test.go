package web

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored/storedtest"
	"modmirror/mirror/web/usage"
)

// fake is a Source with data that the test sets.
type fake struct {
	mu      sync.Mutex
	looked  int           // calls of Cluster; mu guards this and the following fields
	show    Cluster       // what Cluster returns
	happens []Event       // newest first
	more    chan struct{} // closed by happen
	changes []artifact.Change
	stored  *storedtest.Fake
}

func newFake() *fake {
	return &fake{more: make(chan struct{}), stored: storedtest.New(), show: healthy(3)}
}

func (f *fake) Cluster(ctx context.Context) Cluster {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.looked++
	if err := ctx.Err(); err != nil {
		return Cluster{Problems: problem.List{{Cause: err.Error()}}}
	}
	return f.show
}

func (f *fake) Events() ([]Event, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.happens, f.more
}

// happen adds an event.
func (f *fake) happen(e Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.happens = append([]Event{e}, f.happens...)
	close(f.more)
	f.more = make(chan struct{})
}

// change modifies the cluster.
func (f *fake) change(c Cluster) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.show = c
}

func (f *fake) looks() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.looked
}

func (f *fake) Position() int64 { return int64(len(f.changes)) }

func (f *fake) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for _, c := range f.changes[from:] {
			if !yield(c, nil) {
				return
			}
		}
	}
}

// store adds "path@version" to the catalog.
func (f *fake) store(pathVersion string) *storedtest.Version {
	c := artifact.Change{Seq: f.Position(), At: day, Manifest: artifact.Manifest{Zip: artifact.RefOf([]byte("zip"))}}
	c.Manifest.Module.Path, c.Manifest.Module.Version, _ = strings.Cut(pathVersion, "@")
	if strings.HasPrefix(pathVersion, storedtest.Private) {
		c.Manifest.Record.Database = artifact.OwnLog
	}
	f.changes = append(f.changes, c)
	return f.stored.Add(pathVersion, map[string]string{"README.md": "# Title\n\nIt sends invoices. And more."})
}

var day = time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)

// healthy returns a healthy cluster with two zones.
func healthy(nodes int) Cluster {
	c := Cluster{Self: "n1", Leader: "n1", Voters: nodes, Alive: nodes, Versions: 12345, Zones: []Zone{{Name: "eu"}, {Name: "us"}}}
	for i := range nodes {
		z := &c.Zones[i%2]
		z.Nodes = append(z.Nodes, Node{ID: fmt.Sprintf("id%d", i), Name: fmt.Sprintf("n%d", i+1), Role: "voter", Self: i == 0, Label: "healthy", Free: 5e9, Total: 2e10})
	}
	return c
}

func newPage(t *testing.T, f *fake, edit ...func(*Config)) *Page {
	t.Helper()
	c := Config{Source: f, Modules: f.stored.Modules(), Site: layout.New(layout.Config{Version: "v1.2.3"})}
	c.Private = func(string) bool { return false }
	c.HasToken = func(*http.Request) bool { return false }
	c.GOSUMDB = func(context.Context) string { return "" }
	c.Usage = func(_ *http.Request, p usage.Period) usage.Figures { return usage.Figures{Period: p} }
	for _, e := range edit {
		e(&c)
	}
	p, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p
}

func ask(h http.Handler, path string, edit ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest("GET", path, nil)
	r.Header.Set("Accept", "text/html,application/xhtml+xml")
	for _, e := range edit {
		e(r)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// document is the parts of a page that the tests check.
type document struct {
	elements []xml.StartElement
	text     string
}

// parsed parses a page, which must be well-formed XML. It fails the test if the page has an inline
// script or style in any form.
func parsed(t *testing.T, w *httptest.ResponseRecorder) (d document) {
	t.Helper()
	if got := w.Header().Get("Content-Security-Policy"); got != layout.ContentPolicy {
		t.Errorf("the policy is %q", got)
	}
	for key, want := range map[string]string{"Content-Type": "text/html; charset=utf-8", "X-Content-Type-Options": "nosniff", "Referrer-Policy": "same-origin",
		"X-Frame-Options": "DENY", "Cache-Control": "no-store"} {
		if got := w.Header().Get(key); got != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
	dec := xml.NewDecoder(strings.NewReader(w.Body.String()))
	var text strings.Builder
	for {
		tok, err := dec.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatalf("not well-formed: %v\n%s", err, w.Body)
		}
		switch tok := tok.(type) {
		case xml.StartElement:
			d.elements = append(d.elements, tok.Copy())
			d.check(t, tok)
		case xml.CharData:
			text.Write(tok)
			text.WriteByte(' ')
		}
	}
	d.text = strings.Join(strings.Fields(text.String()), " ")
	return d
}

func (d document) check(t *testing.T, e xml.StartElement) {
	t.Helper()
	switch e.Name.Local {
	case "style", "iframe", "object", "base":
		t.Errorf("there is a <%s>", e.Name.Local)
	case "script":
		if src := attr(e, "src"); !strings.HasPrefix(strings.TrimPrefix(src, "/goproxy"), layout.AssetsPrefix) || attr(e, "integrity") == "" {
			t.Errorf("there is a script %v", e.Attr)
		}
	}
	for _, a := range e.Attr {
		name := strings.ToLower(a.Name.Local)
		if strings.HasPrefix(name, "on") || name == "style" || name == "srcdoc" || strings.HasPrefix(strings.ToLower(strings.TrimSpace(a.Value)), "javascript:") {
			t.Errorf("<%s> has %s=%q", e.Name.Local, a.Name.Local, a.Value)
		}
	}
}

func attr(e xml.StartElement, name string) string {
	for _, a := range e.Attr {
		if a.Name.Local == name {
			return a.Value
		}
	}
	return ""
}

// all returns the values of one attribute of all elements with the given name.
func (d document) all(element, name string) (out []string) {
	for _, e := range d.elements {
		if e.Name.Local == element {
			out = append(out, attr(e, name))
		}
	}
	return out
}
