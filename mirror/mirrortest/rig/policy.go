package rig

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/policy"
)

const (
	LibZip   = LibPath + "@v/v1.0.0.zip"
	LibGoMod = LibPath + "@v/v1.0.0.mod"
	PlainMod = "module example.com/lib\n"
)

// DropGoMod leaves a version as earlier releases have stored it after a request for its zip.
func DropGoMod(t *testing.T, index *fetchtest.MemIndex, mv module.Version) {
	synctest.Wait()
	man := index.State().Manifests[mv]
	man.Mod = artifact.Ref{}

	Unstore(index, mv)
	if err := index.Merge(artifact.Publication{Manifest: man}); err != nil {
		t.Fatal(err)
	}
}

const Fixable = "{advisories: /feed, refuse: fixable}"

// NewAdvised returns a mirror whose feed /feed has advisories about example.com/lib. Each is an id
// and the last event of a range that begins with v1.0.0.
func NewAdvised(t *testing.T, idsAndEvents ...string) *Ruled {
	var text strings.Builder
	for i := 0; i < len(idsAndEvents); i += 2 {
		fmt.Fprintf(&text, `{"id":%q,"affected":[{"package":{"name":"example.com/lib"},`+
			`"ranges":[{"events":[{"introduced":"1.0.0"},{%s}]}]}]}`, idsAndEvents[i], idsAndEvents[i+1])
	}
	return NewWithFeed(t, text.String())
}

func NewWithFeed(t *testing.T, text string) *Ruled {
	file := filepath.Join(t.TempDir(), "feed.json")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	feed, err := advisory.Open(advisory.Config{Dir: t.TempDir()}).Load(t.Context(), file)
	if err != nil {
		t.Fatal(err)
	}
	g := NewRuled(t, func(c *Setup) { // lookups obey their timeouts
		c.Checksums = Patient{c.Checksums.(*fetchtest.Checksums), context.Context.Err}
	})
	g.Enforcer.Facts = policy.FactsOf(map[string]*advisory.Index{"/feed": feed}, g.Enforcer.Now)
	return g
}

// Requiring publishes example.com/NAME@VERSION, which requires other such versions.
func (g *Ruled) Requiring(nameAndVersion string, requirements ...string) {
	name, _, _ := strings.Cut(nameAndVersion, "@")
	text := "example.com/" + nameAndVersion + "\n-- go.mod --\nmodule example.com/" + name + "\n"
	for _, r := range requirements {
		text += "require example.com/" + strings.Replace(r, "@", " ", 1) + "\n"
	}
	g.Add(text)
}

// WantAdviceOnPage checks which version of lib the page about a refused one offers.
func (g *Ruled) WantAdviceOnPage(refused, want string) {
	g.T.Helper()
	synctest.Wait()
	r, mv := httptest.NewRequest("GET", "/", nil), LibAt(refused)
	refusals, err := g.Parts.Guard.Refusals(r.Context(), mv, false)
	if len(refusals) == 0 {
		g.T.Fatalf("%s has no refusal; error: %v", mv, err)
	}

	listed, _ := g.Viewer().Listed(r, mv.Path)
	if got, err := g.Viewer().Recommended(r, mv.Path, listed, refusals[0]); got != want {
		g.T.Errorf("the page of %s offers %q, %v, want %s", refused, got, err, want)
	}
}

const LibPath, WeekHold = "/example.com/lib/", `rules: [{hold: "*", for: 7d}]`

var policyStart = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// Ruled is a mirror with a policy, and the catalog of that policy.
type Ruled struct {
	*Rig
	Enforcer  *policy.Enforcer
	Applied   atomic.Pointer[artifact.Policy]
	old       atomic.Int64  // number of records that are a year old; the others entered at policyStart
	Days      atomic.Int64  // since policyStart
	Malicious atomic.Uint64 // 1: the feed names every version
	Dropped   atomic.Int64  // 1: every zip was dropped once
}

func NewRuled(t *testing.T, options ...func(*Setup)) *Ruled {
	g := &Ruled{}
	g.Applied.Store(&artifact.Policy{})
	e := &policy.Enforcer{Catalog: g, SetFeeds: func([]string) {}, FeedChanges: g.Malicious.Load}
	g.Enforcer = e
	e.Now = func() time.Time { return policyStart.AddDate(0, 0, int(g.Days.Load())) }
	e.Match = func(_, _, _ string) []*advisory.Advisory {
		return []*advisory.Advisory{{ID: "MAL-1", Malicious: true}}[:g.Malicious.Load()]
	}
	g.Rig = New(t, append([]func(*Setup){func(c *Setup) { c.Policy, c.NoLookAhead, c.StaleWait = e, true, time.Minute }}, options...)...)
	return g
}

func (g *Ruled) Epoch() uint64 { return uint64(g.Applied.Load().Version) }

func (g *Ruled) Policy(context.Context, int64) (artifact.Policy, error) {
	return *g.Applied.Load(), nil
}

func (g *Ruled) DatedHead(_ context.Context, _ string, id int64) (int64, time.Time, error) {
	if id < g.old.Load() {
		return id + 1, policyStart.AddDate(-1, 0, 0), nil
	}
	return id + 1, policyStart, nil
}

func (g *Ruled) ActualTime(_ context.Context, _, now time.Time) (time.Time, error) { return now, nil }

func (g *Ruled) LastDrop(context.Context, module.Version) (int64, bool, error) {
	return g.Dropped.Load(), false, nil
}

func (g *Ruled) Apply(text string) {
	g.T.Helper()
	rules, err := policy.Parse([]byte(text))
	if err != nil {
		g.T.Fatal(err)
	}
	p := artifact.Policy{Version: g.Applied.Load().Version + 1, Text: text}
	for range rules.Keys() {
		p.Rules = append(p.Rules, artifact.RuleStart{Since: policyStart})
	}
	g.Applied.Store(&p)
}

func (g *Ruled) Lib(version string, lines ...string) module.Version {
	return g.Add("example.com/lib@" + version + "\n-- go.mod --\nmodule example.com/lib\n" + strings.Join(lines, "\n"))
}

// Age makes all records so far old.
func (g *Ruled) Age() { g.old.Store(int64(len(g.Up.Versions()))) }

func (g *Ruled) Lists(base, want string) {
	g.T.Helper()
	if got := strings.Join(strings.Fields(g.Want(base+"@v/list", 200, "").Body), " "); got != want {
		g.T.Errorf("the list is %q, want %q", got, want)
	}
}
