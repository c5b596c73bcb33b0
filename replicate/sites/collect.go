package sites

import (
	"context"
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

const (
	// recollectAfter is how long collected rules are reused. Even unchanged rules need a recent log
	// index, or a site that has asked another node would refuse them as older.
	recollectAfter = 5 * time.Second
	// maxViews limits how many filtered copies of the rules are cached. There is one for each
	// distinct set of read permissions.
	maxViews = 256
)

// Collected holds the rules for one reader. Its contents are shared and must not be modified.
type Collected struct {
	Rules  rules.Rules
	Body   []byte // the encoded Rules
	Digest [sha256.Size]byte
	Index  uint64 // the log index up to which the rules are current
}

// allRules are the rules of the cluster, before they are filtered for a reader.
type allRules struct {
	catalog.Decisions
	aliases      map[module.Version]string // [Host.AliasOf] for each removed private version
	entries      []private.Entry
	withdrawn    []withdrawn
	ownDatabases []rules.OwnDatabase
	feeds        map[string]string
	vulnDB       string
}

// withdrawn is a stored module that the private-module configuration now refuses to serve. A site
// may have stored it too, and must stop serving it. Sites get only the module path, because the
// configured pattern is secret.
type withdrawn struct {
	path      string
	wasPublic bool
}

// collection is a snapshot of all rules, with a cache of the filtered rules for each reader.
type collection struct {
	allRules
	epoch uint64
	time  time.Time
	index uint64
	views map[string]Collected // filtered rules, keyed by the reader's comma-separated patterns
}

func (c *Centre) epoch() uint64 {
	r := c.config.Replica
	return r.Sites.Epoch() + r.Own.Epoch() + c.config.Feeds.Changes() + c.config.Private.Epoch()
}

// Rules returns the current rules, without the modules that the read patterns do not allow.
func (c *Centre) Rules(ctx context.Context, read []string) (Collected, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if epoch := c.epoch(); c.last == nil || c.last.epoch != epoch || time.Since(c.last.time) > recollectAfter {
		if err := c.collect(ctx, epoch); err != nil {
			return Collected{}, artifact.NotAbsent(fmt.Errorf("collect the rules: %w", err))
		}
	}

	key := strings.Join(read, ",")
	v, ok := c.last.views[key]
	if !ok {
		var err error
		if v.Rules, err = c.rulesFor(read, c.last.allRules); err != nil {
			return Collected{}, err
		}
		if v.Body, err = v.Rules.Encode(); err != nil {
			return Collected{}, err
		}
		v.Digest = sha256.Sum256(v.Body)

		if len(c.last.views) == maxViews {
			clear(c.last.views)
		}
		c.last.views[key] = v
	}

	v.Index = c.last.index
	return v, nil
}

// collect takes a new snapshot of the cluster's rules and stores it in c.last. The caller must hold
// c.mu.
func (c *Centre) collect(ctx context.Context, epoch uint64) error {
	decisions, at, err := c.config.Replica.Sites.Decisions(ctx)
	if err != nil {
		return err
	}

	f := allRules{
		Decisions: decisions,
		aliases:   map[module.Version]string{},
		entries:   c.config.Private.Entries(),
		feeds:     c.config.Feeds.Digests(),
		vulnDB:    c.config.Feeds.SignedVulnDB(),
	}
	if c.config.NoBlocks {
		f.Blocks = nil
	}
	for _, r := range f.Removals {
		if c.config.Private.IsPrivate(r.Module.Path) {
			f.aliases[r.Module] = c.config.Host.AliasOf(ctx, r.Module)
		}
	}

	ownNames, err := c.config.Replica.Own.Names(ctx)
	if err != nil {
		return err
	}
	for _, name := range ownNames {
		f.ownDatabases = append(f.ownDatabases, rules.OwnDatabase{Key: name.Key, Ended: !name.IsActive()})
	}

	// Finding the withdrawn modules is expensive, so reuse the last result unless the private
	// entries have changed. The list cannot grow otherwise, because refused modules are never
	// stored.
	if c.last != nil && slices.Equal(c.last.entries, f.entries) {
		f.withdrawn = c.last.withdrawn
	} else if f.withdrawn, err = c.findWithdrawn(ctx, f.entries); err != nil {
		return err
	}

	next := &collection{allRules: f, epoch: epoch, time: time.Now(), index: at.Index, views: map[string]Collected{}}
	if c.last != nil && reflect.DeepEqual(c.last.allRules, f) {
		next.views = c.last.views
	}
	c.last = next
	return nil
}

func isRefused(e private.Entry) bool { return !e.Public && !e.Served }

// findWithdrawn returns the stored modules that a private entry refuses to serve. If any entry
// refuses modules, it has to scan all stored module paths.
func (c *Centre) findWithdrawn(ctx context.Context, entries []private.Entry) (found []withdrawn, _ error) {
	if !slices.ContainsFunc(entries, isRefused) {
		return nil, nil
	}

	stored := c.config.Replica.Catalog
	for after := ""; ; {
		page, err := stored.Modules(ctx, "", after, 0)
		if err != nil || len(page) == 0 {
			return found, err
		}

		for _, path := range page {
			if e := c.config.Private.Of(path); e == nil || !isRefused(*e) {
				continue
			}
			public, _, err := stored.PublicVersions(ctx, path)
			if err != nil {
				return nil, err
			}
			found = append(found, withdrawn{path, len(public) > 0})
		}
		after = page[len(page)-1]
	}
}
