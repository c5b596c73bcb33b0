package sites

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// simulate runs a test in simulated time.
func simulate(t *testing.T, f func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, f)
}

// pass lets simulated time pass, and waits until all goroutines are idle.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func version(text string) module.Version {
	m, _ := names.ParseVersion(text)
	return m
}

// node is a cluster of one node, with both ends and a guard.
type node struct {
	*Centre
	*Site
	t       *testing.T
	dir     string
	replica *replicate.Node
	feeds   *advisory.Feeds
	entries *private.List
	guard   *guard.Guard
	full    atomic.Bool // the disk is full
	stale   atomic.Bool // the node knows of newer rules
	aliases map[module.Version]string
	stop    func()
}

func newNode(t *testing.T, entries ...private.Entry) *node {
	return openNode(t, t.TempDir(), nil, entries...)
}

// vulnDBFile is the --vulndb of a node that has this file in its directory.
const vulnDBFile = "vulndb.zip"

func openNode(t *testing.T, dir string, link *Link, entries ...private.Entry) *node {
	t.Helper()
	n := &node{t: t, dir: dir, aliases: map[module.Version]string{}}
	var err error
	n.entries, err = private.New(entries...)
	must(t, err)
	n.replica, err = replicate.Open(t.Context(), replicate.Config{Dir: dir, BeforeWrite: func(string) error {
		if n.full.Load() {
			return &fs.PathError{Op: "write", Path: "raft.db", Err: syscall.ENOSPC}
		}
		return nil
	}})
	must(t, err)
	pass(10 * time.Second) // the feature level rises
	feeds := advisory.Config{Dir: filepath.Join(dir, "advisories"), NoUpstream: true}
	if _, err := os.Stat(filepath.Join(dir, vulnDBFile)); err == nil {
		feeds.VulnDB = filepath.Join(dir, vulnDBFile)
	}
	n.feeds = advisory.Open(feeds)
	n.Centre = NewCentre(CentreConfig{Host: n, Replica: n.replica, Feeds: n.feeds, Private: n.entries})
	n.Site = OpenSite(t.Context(), SiteConfig{Replica: n.replica, Feeds: n.feeds, Sync: n.Sync,
		IsPrivate: n.IsPrivate, Log: slog.New(slog.DiscardHandler)})
	if link != nil {
		n.Obey(*link)
	}
	enforcer := &policy.Enforcer{Facts: policy.Facts{Now: time.Now, Match: n.feeds.Match},
		Catalog: n.Policies(n.replica.Policies), SetFeeds: n.feeds.Set, FeedChanges: n.feeds.Changes}
	n.guard = guard.New(guard.Config{Removals: n.Removals(n.replica.Retention), Blocks: n.Blocks(storedBlocks{n.replica.Blocks}),
		Policy: enforcer, Catalog: unchangingCatalog{}})

	ctx, cancel := context.WithCancel(t.Context())
	var g sync.WaitGroup
	g.Go(func() { n.Run(ctx) })
	g.Go(func() { n.feeds.Run(ctx) })
	g.Go(func() { enforcer.Run(ctx, n.replica.Wake) })
	n.stop = sync.OnceFunc(func() { cancel(); g.Wait(); n.replica.Close() })
	t.Cleanup(n.stop)
	return n
}

// newEdge returns a node that obeys centre.
func newEdge(centre *node) *node { return openNode(centre.t, centre.t.TempDir(), centre.link()) }

func (n *node) link() *Link {
	return &Link{OpenFeed: func(_ context.Context, digest string) (body io.ReadCloser, err error) {
		body, _, err = n.OpenFeed(digest)
		return body, err
	}}
}

// unchangingCatalog has the only methods of guard.Catalog that the rules of these tests need.
type unchangingCatalog struct{ guard.Catalog }

func (unchangingCatalog) ModuleEpoch(string) uint64 { return 0 }
func (unchangingCatalog) IsUnlisted(string) bool    { return false }

type storedBlocks struct{ replica replicate.Blocks }

func (b storedBlocks) Epoch() uint64 { return b.replica.Epoch() }

func (b storedBlocks) Blocks(ctx context.Context) (blocks []guard.Block, err error) {
	all, err := b.replica.All(ctx)
	for _, block := range all {
		blocks = append(blocks, guard.Block{Module: block.Module, Reason: block.Reason})
	}
	return blocks, err
}

func (n *node) applyPolicy(text string) {
	n.t.Helper()
	p, err := policy.Parse([]byte(text))
	must(n.t, err)
	last, err := n.replica.Policies.Policy(n.t.Context(), 0)
	must(n.t, err)
	must(n.t, n.replica.Policies.Apply(n.t.Context(),
		catalog.PolicyCommand{Version: last.Version + 1, By: "root", Text: p.Text, Keys: p.Keys()}))
	pass(time.Second)
}

func removal(m string) artifact.Removal {
	return artifact.Removal{Module: version(m), Time: now(), By: "root@host1", Reason: "leak"}
}

func (n *node) remove(m string) {
	n.t.Helper()
	_, err := n.replica.Retention.Remove(n.t.Context(), removal(m))
	must(n.t, err)
}

func block(m string) artifact.Block {
	return artifact.Block{Module: version(m), Time: now(), Source: "https://proxy.example.com", Reason: "malware"}
}

// message is what a link or a bundle carries.
type message struct {
	Collected
	signed []byte
	key    note.Verifier
}

// send returns the current rules for a reader.
func (n *node) send(forWhom string, read ...string) (m message) {
	n.t.Helper()
	pass(time.Second)
	key, err := n.Key(n.t.Context())
	must(n.t, err)
	m.key, err = note.NewVerifier(key)
	must(n.t, err)
	m.Collected, err = n.Rules(n.t.Context(), read)
	must(n.t, err)
	m.signed, err = n.SignRules(n.t.Context(), m.Collected, forWhom)
	must(n.t, err)
	return m
}

func (n *node) bundle() message { return n.send(rules.ForBundle, "*") }

func (n *node) take(m message) error { return n.Adopt(n.t.Context(), m.signed, m.Body, m.key) }

// poll gives n the current rules of centre, and lets it commit them.
func (n *node) poll(centre *node) {
	n.t.Helper()
	must(n.t, n.take(centre.send("nonce", "*")))
	pass(5 * time.Second)
}

// refuses checks the guard's decision about versions.
func (n *node) refuses(want bool, versions ...string) {
	n.t.Helper()
	for _, v := range versions {
		m, err := n.guard.Module(n.t.Context(), version(v).Path)
		must(n.t, err)
		if refusal := m.Rule(version(v).Version).Refusal; (refusal != nil) != want {
			n.t.Errorf("%s: the refusal is %v, want one: %v", v, refusal, want)
		}
	}
}

func (n *node) isRemoved(m string) bool {
	return errors.Is(n.replica.Retention.CheckRemoved(n.t.Context(), version(m)), artifact.ErrPolicy)
}

func (n *node) applied() uint64 {
	index, err := n.replica.Catalog.Applied(n.t.Context())
	must(n.t, err)
	return index
}

func (n *node) hasProblem() bool {
	var found problem.List
	n.Problems(&found)
	return len(found) > 0
}

func (n *node) Sync(context.Context) error { return nil }

func (n *node) CheckCurrent(context.Context) error {
	if n.stale.Load() {
		return artifact.ErrUnavailable
	}
	return nil
}

func (n *node) IsPrivate(path string) bool {
	return n.entries.IsHidden(path) || path == "unlisted.example/m"
}

func (n *node) AliasOf(_ context.Context, m module.Version) string { return n.aliases[m] }

func now() time.Time { return time.Now().UTC() }
