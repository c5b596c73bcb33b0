package rig

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
)

// Push sets a tag, and leaves the mirror's caches valid.
func (h *TagHost) Push(tag, commit string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Tags[tag] = commit
}

// NewRemovedTagRig is like [NewTagRig], but v1.8.0 is removed.
func NewRemovedTagRig(t *testing.T) (*Rig, *TagHost) {
	removal := &fetchtest.OneRemoval{Module: module.Version{Path: SecretV.Path, Version: "v1.8.0"}}
	g, h := NewTagRig(t, nil, func(c *Setup) { c.Removals = removal })
	removal.Toggle()
	return g, h
}

// TagHost responds like the git source of SecretV.Path. Each commit is named by one digit.
type TagHost struct {
	fetch.Upstream // has the files

	ReadAs string // the path to which the repository has moved, if any

	mu   sync.Mutex
	Url  string
	Tags map[string]string
	err  error

	Queries atomic.Int32
}

func (h *TagHost) Ask(_ context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op == artifact.OpList {
		list, err := h.list()
		return fetchtest.Reply(q, string(artifact.FormatList(list)), err)
	}

	query := q.Module.Version
	if q.Op == artifact.OpLatest {
		query = h.highestTag()
	}
	info, err := h.Info(query)
	return fetchtest.Reply(q, string(info), err)
}

func (h *TagHost) list() ([]string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	versions := slices.Collect(maps.Keys(h.Tags))
	artifact.SortVersions(versions)
	return versions, h.err
}

func (h *TagHost) highestTag() string {
	if versions, _ := h.list(); len(versions) > 0 {
		return versions[len(versions)-1]
	}
	return "none"
}

// Info returns the .info file of a tag or of HEAD.
func (h *TagHost) Info(query string) ([]byte, error) {
	h.Queries.Add(1)
	if query == "HEAD" {
		return h.Info(h.highestTag())
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil && h.Tags[query] == "" {
		return nil, artifact.NotExist("unknown revision %s", query)
	}
	hash := strings.Repeat(h.Tags[query], 40)
	origin := fmt.Sprintf(`"VCS":"git","URL":%q,"Hash":%q`, h.Url, hash)
	if h.ReadAs != "" {
		origin += fmt.Sprintf(`,"ReadAs":%q`, h.ReadAs)
	}
	return fmt.Appendf(nil, `{"Version":%q,"Origin":{%s}}`, query, origin), h.err
}

func (h *TagHost) Open(mv module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		info, err := h.Info(mv.Version)
		switch {
		case err != nil:
			return err
		case k == artifact.Info:
			return accept(bytes.NewReader(info), int64(len(info)), "git")
		}
		return h.Upstream.Open(mv).Fetch(ctx, k, nil, accept)
	})
}

// Change changes the host, and lets the mirror's caches expire.
func (h *TagHost) Change(f func()) {
	synctest.Wait()
	h.mu.Lock()
	f()
	h.mu.Unlock()
	time.Sleep(time.Hour)
}

// SetTags replaces all tags with those in a text such as "v1.8.0=1 v1.9.0=2".
func (h *TagHost) SetTags(text string) {
	h.Change(func() {
		h.Tags = map[string]string{}
		for tag := range strings.FieldsSeq(text) {
			version, commit, _ := strings.Cut(tag, "=")
			h.Tags[version] = commit
		}
	})
}

func (h *TagHost) Fail(err error) { h.Change(func() { h.err = err }) }

func NewTagHost() *TagHost { return &TagHost{Url: "https://corp.example/team/secret"} }

// Install makes h the git source of a mirror.
func (h *TagHost) Install(c *Setup) {
	entry := private.Entry{Match: "corp.example/team", Served: true, Anyone: true, Kind: private.FromGit}
	c.Private, _ = private.New(entry)
	h.Upstream, c.Upstream = c.Upstream, h
}

// Fill gives h the tags v1.8.0 and v1.90.0, and makes the mirror store the first.
func (h *TagHost) Fill(g *Rig) {
	for _, v := range []string{"v1.8.0", "v1.9.0", "v1.90.0"} {
		g.Up.Add(SecretV.Path + "@" + v + "\n-- a.go --\n")
	}

	h.SetTags("v1.8.0=1 v1.90.0=2")
	g.Want(SecretPath+"v1.8.0.zip", 200, "PK")
}

// NewTagRig returns a mirror that holds v1.8.0. Its git host also has the mistyped tag v1.90.0.
func NewTagRig(t *testing.T, signer mirror.OwnSumDB, options ...func(*Setup)) (*Rig, *TagHost) {
	h := NewTagHost()
	g := New(t, append([]func(*Setup){h.Install, func(c *Setup) { c.OwnSumDB = signer }}, options...)...)
	h.Fill(g)
	return g, h
}

// WantTags checks the list, and that @latest is its last version.
func (g *Rig) WantTags(want ...string) {
	g.T.Helper()
	if got := strings.Fields(g.Want(SecretPath+"list", 200, "").Body); !slices.Equal(got, want) {
		g.T.Errorf("list = %q, want %q", got, want)
	}
	g.Want("/"+SecretV.Path+"/@latest", 200, `"`+want[len(want)-1]+`"`)
}

const (
	TagMoved = "the tag v1.8.0 was moved"
	OtherSum = "h1:other"
)

// TaggedTip is a TagHost that resolves every query to the commit of v1.8.0, and reports an h1.
type TaggedTip struct {
	*TagHost
	sum string
}

func (h *TaggedTip) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op != artifact.OpQuery {
		return h.TagHost.Ask(ctx, q)
	}
	info, err := h.Info("v1.8.0")
	return fetchtest.Reply(q, strings.Replace(string(info), "}}", fmt.Sprintf(`,"Sum":%q}}`, h.sum), 1), err)
}

func (h *TaggedTip) Install(c *Setup) {
	h.TagHost.Install(c)
	c.Upstream = h
}

// MoveTag moves v1.8.0 to a commit with the given h1.
func (h *TaggedTip) MoveTag(sum string) {
	h.Change(func() { h.Tags, h.sum = map[string]string{"v1.8.0": "3"}, sum })
}

// NewTaggedTipRig returns a mirror that holds v1.8.0, and has served it as main.
func NewTaggedTipRig(t *testing.T) (*Rig, *TaggedTip) {
	h := &TaggedTip{TagHost: NewTagHost()}
	g := New(t, h.Install)
	h.Fill(g)
	g.Want(SecretPath+"main.info", 200, "v1.8.0")
	return g, h
}
