package server

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/upstream"
	"modmirror/mirror/upstream/git"
	"modmirror/replicate/peer"
)

func (n *Node) gitConfig() git.Config {
	c := config.Git(filepath.Join(n.config.DataDir, "git"))
	c.Log, c.RefsTTL, c.FillAfter = n.log, n.config.ListTTL, 2*time.Second
	c.RetryFor = n.config.Limits.RetryFor
	c.CheckSpace = func() error { return n.disk.Err(0) }
	c.Stored = func(ctx context.Context, mv module.Version) []byte {
		man, err := n.replica.Catalog.Manifest(ctx, mv)
		if err != nil {
			return nil
		}
		info, _ := n.replica.Catalog.Inline(ctx, man.Info.Digest) // a version may have none
		return info
	}
	c.Recorded = func(ctx context.Context, modulePath string) ([]string, error) {
		return n.replica.Catalog.Versions(ctx, modulePath)
	}
	c.Removals = func(ctx context.Context) ([]artifact.Removal, error) {
		all, err := n.replica.Retention.Removals(ctx)
		return guard.WithTwins(n.modules, all), err
	}
	c.Refuses = func(modulePath string) bool {
		e := n.modules.Of(modulePath)
		return e != nil && !e.Public && !e.Served
	}
	c.Moved = func(_, _, _, _ string) { // no details: all clients can read alarms
		n.activity.Alarm("a tag of a private repository was moved; the log of this node has the tag and both commits. " +
			"A stored version keeps its content: publish the new commit as a new version")
	}
	return c
}

// removedCopies returns the git clones and caches from which removed versions must be erased.
func (n *Node) removedCopies() *upkeep.Copies {
	c := n.gitConfig()
	private, direct := n.sources.Erasers(c.Dir)
	return &upkeep.Copies{Removals: c.Removals, Caches: []upkeep.Cache{n.mirror.Repacked(), private, direct}}
}

// checkPublic returns an error if this node's entries would send a module path to a public host,
// although the cluster knows the path as private.
func (n *Node) checkPublic(path string) error {
	if n.modules.IsHidden(path) {
		return nil
	}
	for _, id := range n.agreement.hiddenBy(path) {
		if _, member := n.members.Seen(id); member {
			return fmt.Errorf("%s is private on another node, and not on this one; the operator must give all nodes the same private entries: %w",
				path, artifact.ErrUnavailable)
		}
	}
	// The catalog is asked only if the entries of a node are unknown. Its answer reveals more,
	// because it differs between stored and other modules.
	unknown := func(m peer.Member) bool { s, _, _ := n.members.LastStatus(m.ID); return s.Settings == nil }
	if n.modules.Of(path) != nil || !slices.ContainsFunc(n.members.Others(), unknown) {
		return nil
	}
	for prefix := path; ; { // the go command also asks for each package below a module
		if n.isPrivate(prefix) {
			return fmt.Errorf("%s: not found: %w", path, fs.ErrNotExist)
		}
		i := strings.LastIndexByte(prefix, '/')
		if i < 0 {
			return nil
		}
		prefix = prefix[:i]
	}
}

func (n *Node) openUpstream(ctx context.Context) error {
	if n.config.Offline || n.config.Cluster.NoUpstream {
		return nil
	}
	if centre, _ := n.config.Centre(); centre != "" {
		return openCentre(n)
	}
	list, saidBy, err := n.config.Build.Upstream(ctx, cmp.Or(n.config.Upstream, n.config.Follow.URL))
	if err != nil {
		return err
	}
	if n.config.Upstream == "" && n.config.Follow.URL != "" {
		saidBy = "--follow"
	}
	if len(n.modules.Served()) > 0 || strings.Contains(n.config.Upstream, "direct") { // git clones need the directory
		if err := makeDataDir(n.config.DataDir); err != nil {
			return err
		}
	}
	n.upstream, err = upstream.Parse(list, n.upstreamConfig())
	if err != nil {
		return config.Errorf("upstream (from %s): %v", saidBy, err)
	}
	n.sources = upstream.NewRouter(n.upstream, n.modules)
	n.sources.CheckPublic = n.checkPublic
	n.closers.add(n.sources.Close)
	sources, err := openPrivateSources(n, n.config.Private)
	if err == nil {
		usePrivate(n, n.config.Private, sources)
	}
	return err
}

// isPrivate reports whether a module's name must be kept secret. The catalog must be open.
func (n *Node) isPrivate(modulePath string) bool {
	return resolve.IsPrivate(n.modules, n.replica.Catalog, modulePath)
}

// entryOf returns the pattern of a module's private entry, or "" if the module is public.
func (n *Node) entryOf(modulePath string) string {
	if e := n.modules.Of(modulePath); e != nil && !e.Public {
		return e.Match
	}
	return ""
}

func (n *Node) upstreamConfig() upstream.Config {
	return upstream.Config{
		UserAgent: n.config.Build.UserAgent(),
		Log:       n.log,
		Metrics:   n.metrics,
		Self:      []string{n.config.Listen},
		Transport: n.env.upstream,
		Git:       n.gitConfig(),
		Direct:    n.config.Upstream != "",

		MaxPerHost: n.config.Limits.PerHost,
		RetryFor:   n.config.Limits.RetryFor,
	}
}

// fetches reports whether this node may fetch from the upstream, even if the upstream is down.
func (n *Node) fetches() bool { return n.upstream != nil && n.checkWritable() == nil }
