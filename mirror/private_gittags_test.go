package mirror

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch"
)

// tagHost responds like the git source of secretV.Path. Each commit is named by one digit.
type tagHost struct {
	fetch.Upstream // has the files

	readAs string // the path to which the repository has moved, if any

	mu   sync.Mutex
	url  string
	tags map[string]string
	err  error

	queries atomic.Int32
}

func (h *tagHost) Versions(context.Context, string) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	versions := slices.Collect(maps.Keys(h.tags))
	artifact.SortVersions(versions)
	return artifact.FormatList(versions), h.err
}

func (h *tagHost) Latest(ctx context.Context, path string) ([]byte, error) {
	list, _ := h.Versions(ctx, path)
	versions := strings.Fields("none " + string(list))
	return h.Query(ctx, path, versions[len(versions)-1])
}

func (h *tagHost) Query(ctx context.Context, path, query string) ([]byte, error) {
	h.queries.Add(1)
	if query == "HEAD" {
		return h.Latest(ctx, path)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil && h.tags[query] == "" {
		return nil, artifact.NotExist("unknown revision %s", query)
	}
	hash := strings.Repeat(h.tags[query], 40)
	origin := fmt.Sprintf(`"VCS":"git","URL":%q,"Hash":%q`, h.url, hash)
	if h.readAs != "" {
		origin += fmt.Sprintf(`,"ReadAs":%q`, h.readAs)
	}
	return fmt.Appendf(nil, `{"Version":%q,"Origin":{%s}}`, query, origin), h.err
}

func (h *tagHost) Fetch(ctx context.Context, mv module.Version, k artifact.Kind, _ *artifact.Resume,
	accept func(io.Reader, int64, string) error) error {
	info, err := h.Query(ctx, mv.Path, mv.Version)
	switch {
	case err != nil:
		return err
	case k == artifact.Info:
		return accept(bytes.NewReader(info), int64(len(info)), "git")
	}
	return h.Upstream.Fetch(ctx, mv, k, nil, accept)
}

// change changes the host, and lets the mirror's caches expire.
func (h *tagHost) change(f func()) {
	synctest.Wait()
	h.mu.Lock()
	f()
	h.mu.Unlock()
	time.Sleep(time.Hour)
}

// setTags replaces all tags with those in a text such as "v1.8.0=1 v1.9.0=2".
func (h *tagHost) setTags(text string) {
	h.change(func() {
		h.tags = map[string]string{}
		for tag := range strings.FieldsSeq(text) {
			version, commit, _ := strings.Cut(tag, "=")
			h.tags[version] = commit
		}
	})
}

func (h *tagHost) fail(err error) { h.change(func() { h.err = err }) }

func newTagHost() *tagHost { return &tagHost{url: "https://corp.example/team/secret"} }

// install makes h the git source of a mirror.
func (h *tagHost) install(c *setup) {
	entry := private.Entry{Match: "corp.example/team", Served: true, Anyone: true, Kind: private.FromGit}
	c.Private, _ = private.New(entry)
	h.Upstream, c.Upstream = c.Upstream, h
}

// fill gives h the tags v1.8.0 and v1.90.0, and makes the mirror store the first.
func (h *tagHost) fill(g *rig) {
	for _, v := range []string{"v1.8.0", "v1.9.0", "v1.90.0"} {
		g.up.Add(secretV.Path + "@" + v + "\n-- a.go --\n")
	}

	h.setTags("v1.8.0=1 v1.90.0=2")
	g.want(secretPath+"v1.8.0.zip", 200, "PK")
}

// newTagRig returns a mirror that holds v1.8.0. Its git host also has the mistyped tag v1.90.0.
func newTagRig(t *testing.T, signer OwnSumDB, options ...func(*setup)) (*rig, *tagHost) {
	h := newTagHost()
	g := newRig(t, append([]func(*setup){h.install, func(c *setup) { c.OwnSumDB = signer }}, options...)...)
	h.fill(g)
	return g, h
}

// wantTags checks the list, and that @latest is its last version.
func (g *rig) wantTags(want ...string) {
	g.t.Helper()
	if got := strings.Fields(g.want(secretPath+"list", 200, "").body); !slices.Equal(got, want) {
		g.t.Errorf("list = %q, want %q", got, want)
	}
	g.want("/"+secretV.Path+"/@latest", 200, `"`+want[len(want)-1]+`"`)
}

func TestDeletedHighestTagLeavesTheList(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*tagHost)
		want string
	}{
		"a later outage":        {func(h *tagHost) { h.fail(artifact.ErrUnavailable) }, "v1.8.0"},
		"the tag returns":       {func(h *tagHost) { h.setTags("v1.8.0=1 v1.90.0=2") }, "v1.8.0 v1.90.0"},
		"a higher tag":          {func(h *tagHost) { h.setTags("v1.8.0=1 v1.91.0=3") }, "v1.8.0 v1.91.0"},
		"a higher pre-release":  {func(h *tagHost) { h.setTags("v1.8.0=1 v1.91.0-rc.1=3") }, "v1.8.0 v1.91.0-rc.1"},
		"a deleted repository":  {func(h *tagHost) { h.fail(artifact.NotExist("gone")) }, "v1.8.0"},
		"a lower tag goes, too": {func(h *tagHost) { h.setTags("v1.9.0=2") }, "v1.9.0"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g, h := newTagRig(t, nil)
			g.want(secretPath+"v1.90.0.mod", 200, "module")
			g.wantTags("v1.8.0", "v1.90.0")

			h.setTags("v1.8.0=1 v1.9.0=2")
			g.wantTags("v1.8.0", "v1.9.0")

			c.then(h)
			g.wantTags(strings.Fields(c.want)...)
			g.want(secretPath+"v1.90.0.zip", 200, "PK")
		})
	}
}

func TestTagThatNoListHadIsWithdrawnAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var first setup
		g, h := newTagRig(t, nil, func(c *setup) { first = *c })
		g.want(secretPath+"v1.90.0.zip", 200, "PK")
		h.setTags("v1.8.0=1")

		g.start(func(c *setup) { c.Private, c.Upstream = first.Private, h })
		g.wantTags("v1.8.0")
	})
}

func TestRefusedTagIsCheckedOnlyWithANewList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newRemovedTagRig(t)
		h.setTags("v1.8.0=1 v1.9.0=2 v1.90.0=1")
		g.want(secretPath+"v1.90.0.zip", 403, "removed")
		g.wantTags("v1.9.0")

		time.Sleep(2 * artifact.MirrorLag) // only the cached queries expire
		h.queries.Store(0)
		g.want(secretPath+"list", 200, "v1.9.0")
		g.want(secretPath+"v1.8.0.zip", 403, "removed")
		if got := h.queries.Load(); got != 0 {
			t.Errorf("a cached list and another refusal cause %d queries, want none", got)
		}

		h.setTags("v1.8.0=1 v1.9.0=2 v1.90.0=3")
		g.wantTags("v1.9.0", "v1.90.0")
	})
}

func TestOutageAfterAChangeOfTags(t *testing.T) {
	for name, listed := range map[string]string{"a release": "v1.8.0", "a correction": "v1.90.0"} {
		runInBubble(t, name, func(t *testing.T) {
			g, h := newTagRig(t, nil)
			h.setTags(listed + "=2 v1.8.0=1")
			g.want(secretPath+listed+".mod", 200, "module")
			g.want(secretPath+"list", 200, listed)

			h.setTags("v1.8.0=1 v1.9.0=2")
			g.want(secretPath+"v1.9.0.zip", 200, "PK")

			h.fail(artifact.ErrUnavailable)
			if got, want := g.want(secretPath+"list", 200, "").body, "v1.8.0\nv1.9.0\n"; got != want {
				t.Errorf("list = %q, want %q", got, want)
			}
		})
	}
}

func TestImportedVersionNeedsNoTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil)
		mv := module.Version{Path: secretV.Path, Version: "v1.90.0"}
		offer := offerOf(g.up, mv, g.up.Artifact(mv, artifact.Zip))
		offer.Info, _ = h.Query(t.Context(), mv.Path, mv.Version)

		importer := fetch.NewImporter(g.fetcher, g.metrics.Answered)
		for range 2 {
			if err := importer.ImportOne(t.Context(), fetch.Upload{Offer: offer}); err != nil {
				t.Fatal(err)
			}
		}
		g.want(secretPath+"v1.90.0.info", 200, string(offer.Info))
		g.wantTags("v1.8.0", "v1.90.0")

		h.setTags("v1.8.0=1")
		g.want(secretPath+"list", 200, "v1.90.0")
	})
}

func TestListingVersionsMakesNoTagPermanent(t *testing.T) {
	all := []string{"@v/list", "@latest", "@v/v1.90.0.info"}
	for agent, c := range map[string]struct {
		files  []string
		status int // of the cached zip
	}{
		"Renovate/44.0.0":    {all, 404},
		"mise/2026.9.15":     {all, 404},
		"modmirror/0.7.0":    {all[:1], 200},
		"curl/8.0.0":         {all[:2], 404},
		"Go-http-client/2.0": {all[:1], 200}, // it reads that go.mod next
		"GoCommand/1":        {all[:1], 200},
	} {
		runInBubble(t, agent, func(t *testing.T) {
			g, _ := newTagRig(t, &provingSigner{})
			for _, file := range c.files {
				g.want("/"+secretV.Path+"/"+file, 200, "v1.90.0", asAgent(agent))
			}
			g.want("/cached-only"+secretPath+"v1.90.0.zip", c.status, "")
		})
	}

	runInBubble(t, "after a failed download", func(t *testing.T) {
		g, _ := newTagRig(t, &provingSigner{})
		g.up.Status(secretPath+"v", 503, "")
		g.want(secretPath+"v1.90.0.zip", 503, "")
		g.up.Heal()

		g.want(secretPath+"list", 200, "v1.90.0", asAgent("Renovate/44.0.0"))
		g.want("/cached-only"+secretPath+"v1.90.0.zip", 404, "")
	})
}

func asAgent(agent string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set("User-Agent", agent) }
}
