package guard

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/policy"
)

// Removals is the part of the catalog that lists the versions that operators have removed.
type Removals interface {
	// Epoch returns a counter that increases whenever a version is removed, a removal is undone, or
	// a zip is evicted. It is called on every request, so it must not block.
	Epoch() uint64
	Removals(ctx context.Context) ([]artifact.Removal, error)
}

// A Block records that the upstream has flagged a version as malware, or is a mirror that has
// removed it.
type Block struct {
	Module  module.Version // an empty Version blocks the whole module
	Reason  string
	Since   time.Time
	Removed bool
}

// IsRemoval reports whether err refuses a version that this mirror or its upstream has removed.
func IsRemoval(err error) bool {
	if e, ok := errors.AsType[*artifact.PolicyError](err); ok {
		return e.Rule == policy.RemovalRule
	}
	return errors.As(err, new(*artifact.RemovedError)) || errors.Is(err, artifact.ErrRemoved)
}

// Blocks is the part of the catalog that lists the versions that the upstream has flagged as
// malware.
type Blocks interface {
	// Epoch returns a counter that increases whenever the list changes. Like [Removals.Epoch], it
	// must not block.
	Epoch() uint64
	Blocks(ctx context.Context) ([]Block, error)
}

// allVersions is the version of a Block that applies to a whole module.
const allVersions = ""

// pathCache caches the removals or the blocks, by canonical path and version (see [names.Key]).
type pathCache[V any] struct{ table atomic.Pointer[pathTable[V]] }

// pathTable holds the contents of a [pathCache]. It is valid as long as the change counter of the
// cached list, such as [Blocks.Epoch], equals epoch.
type pathTable[V any] struct {
	epoch uint64
	rows  map[string]map[string]V
}

func (t *pathTable[V]) add(mv module.Version, v V) {
	key := names.Key(mv)
	if t.rows[key.Path] == nil {
		t.rows[key.Path] = map[string]V{}
	}
	t.rows[key.Path][key.Version] = v
}

// get returns the cached entries for a module path, keyed by version. epoch is the current change
// counter of the cached list. If it has changed, get first calls fill to rebuild the cache. Errors
// are not cached. The kind, "removed" or "blocked", is used only in error messages.
func (b *pathCache[V]) get(epoch uint64, path, kind string, fill func(*pathTable[V]) error) (map[string]V, error) {
	t := b.table.Load()
	if t == nil || t.epoch != epoch {
		t = &pathTable[V]{epoch: epoch, rows: map[string]map[string]V{}}
		err := fill(t)
		if errors.Is(err, artifact.ErrDamaged) {
			// Do not wrap err. Its text may mention a private module, and would reach the client.
			return nil, fmt.Errorf("the list of %s versions cannot be read, see the log of this node: %w",
				kind, artifact.ErrDamaged)
		}
		if err != nil {
			return nil, artifact.NotAbsent(err)
		}
		b.table.Store(t)
	}

	if len(t.rows) == 0 {
		return nil, nil
	}
	return t.rows[names.Canonical(path)], nil
}

// removalsOf returns the removed versions of a module.
func (g *Guard) removalsOf(ctx context.Context, path string) (map[string]*artifact.RemovedError, error) {
	list := g.config.Removals
	if list == nil {
		return nil, nil
	}

	epoch := list.Epoch() + g.config.Private.Epoch()
	return g.removed.get(epoch, path, "removed", func(t *pathTable[*artifact.RemovedError]) error {
		all, err := list.Removals(ctx)
		aliases := g.aliasRemovals(ctx, all)
		for _, r := range WithTwins(g.config.Private, append(aliases, all...)) {
			t.add(r.Module, &artifact.RemovedError{Removal: r})
		}
		if err != nil {
			return err
		}
		// If ctx is done, some aliases may be missing, so the table must not be cached.
		return context.Cause(ctx)
	})
}

// aliasRemovals extends the removals of private versions to their aliases (see [Alias]). It returns
// only the additional removals.
func (g *Guard) aliasRemovals(ctx context.Context, removals []artifact.Removal) []artifact.Removal {
	var aliases []artifact.Removal
	for _, r := range removals {
		if !g.config.Private.IsConfigured(r.Module.Path) {
			continue
		}
		// Ignore errors, so that one unreadable .info file does not break every module.
		if o, _ := g.originOf(ctx, r.Module); o.alias.Path != "" {
			r.Module.Path = o.alias.Path
			aliases = append(aliases, r)
		}
	}
	return aliases
}

// WithTwins extends removals to each module's twins, which are other paths for the same repository.
// The added copies come first in the result, followed by the originals.
func WithTwins(entries *private.List, removals []artifact.Removal) (all []artifact.Removal) {
	for _, r := range removals {
		for _, twin := range entries.Twins(r.Module.Path) {
			r.Module.Path = twin
			all = append(all, r)
		}
	}
	return append(all, removals...)
}

// blocksOf returns the blocks of a module, keyed by version or by allVersions.
func (g *Guard) blocksOf(ctx context.Context, path string) (map[string]*Block, error) {
	list := g.config.Blocks
	if list == nil {
		return nil, nil
	}

	blocks, err := g.blocked.get(list.Epoch(), path, "blocked", func(t *pathTable[*Block]) error {
		all, err := list.Blocks(ctx)
		for _, b := range all {
			key := names.Key(b.Module)
			if !b.Removed || t.rows[key.Path][key.Version] == nil { // malware is the more important reason
				t.add(b.Module, &b)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	// A malware block is about a public module, and does not apply to a private one with its path.
	// The block of a removal would reveal that an unlisted module exists.
	switch {
	case len(blocks) == 0:
	case g.config.Private.IsConfigured(path):
		blocks = maps.Clone(blocks)
		maps.DeleteFunc(blocks, func(_ string, b *Block) bool { return !b.Removed })
	case g.config.Catalog.IsUnlisted(path):
		blocks = maps.Clone(blocks)
		maps.DeleteFunc(blocks, func(_ string, b *Block) bool { return b.Removed })
	}
	return blocks, nil
}
