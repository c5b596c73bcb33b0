package resolve

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/store/gate"
)

// Index is the catalog of published versions. Reads use local state, not the network. An error
// matches [io/fs.ErrNotExist] if nothing is published. Any other error means that the lookup
// failed.
type Index interface {
	gate.Catalog
	// Inline returns the bytes of an info or go.mod of at most [artifact.MaxInline] bytes.
	Inline(ctx context.Context, d artifact.Digest) ([]byte, error)
	// Versions returns the versions of path that have any published artifact, in any order.
	Versions(ctx context.Context, path string) ([]string, error)
	// FirstVersion returns any one published version of path, or "". Its cost must not grow with
	// the number of versions.
	FirstVersion(ctx context.Context, path string) (string, error)
	// Held returns the versions of path with a published go.mod and zip. If skip is not nil,
	// versions for which it returns true are omitted.
	Held(ctx context.Context, path string, skip func(version string) bool) ([]string, error)
	// SeqOf returns the number of the last change to a manifest, and Change returns that change.
	SeqOf(ctx context.Context, mv module.Version) (int64, error)
	Change(ctx context.Context, seq int64) (_ artifact.Change, current bool, _ error)
	// ModuleEpoch returns a counter that increases whenever the module's manifests or listing
	// change. It must not block.
	ModuleEpoch(path string) uint64
	// Modules returns up to limit published module paths that begin with prefix. For pagination, it
	// returns only paths greater than the after argument.
	Modules(ctx context.Context, prefix, after string, limit int) ([]string, error)
	// Listing returns the version list and @latest that the upstream last reported for path.
	Listing(ctx context.Context, path string) (artifact.Listing, error)
	// HasLongListing reports whether the listing of path is large, without decoding it. It must
	// report false for a listing without versions and @latest.
	HasLongListing(ctx context.Context, path string) bool
	// PublishListing replaces the list if l.Listed is set, and @latest if l.LatestAt is set.
	PublishListing(ctx context.Context, l artifact.Listing) error
	// Response returns a stored response, or the zero value.
	Response(ctx context.Context, id artifact.ResponseID) (artifact.Response, error)
	// HasSpareRoom reports whether a new response would evict no other one.
	HasSpareRoom(ctx context.Context, id artifact.ResponseID) (bool, error)
	// PublishResponses stores responses, if any. It may evict others.
	PublishResponses(ctx context.Context, responses []artifact.Response) error

	// ModuleFacts returns the facts of a module. FromGit has only versions from the sorted argument
	// about, and Untagged has none from the module's listing.
	ModuleFacts(ctx context.Context, path string, about ...string) (modfacts.Facts, error)
	// FactsEpoch is like ModuleEpoch, for the deleted tags and the place of a module.
	FactsEpoch(path string) uint64
	// PublishFacts changes the facts of modules. It commits nothing for news that the catalog knows.
	PublishFacts(ctx context.Context, news ...modfacts.News) error
}

// Catalog provides helper methods for reading an [Index].
type Catalog struct{ Index Index }

// Manifest returns the manifest of mv. If mv is not published, only the Module field is set.
func (c Catalog) Manifest(ctx context.Context, mv module.Version) (artifact.Manifest, error) {
	man, err := c.Index.Manifest(ctx, mv)
	if artifact.IsAbsent(err) {
		return artifact.Manifest{Module: mv}, nil
	}
	if err != nil {
		return artifact.Manifest{}, fmt.Errorf("%s: catalog: %w", mv, err)
	}
	return man, nil
}

// Listing is like [Index.Listing], but returns the zero value if there is none.
func (c Catalog) Listing(ctx context.Context, path string) (artifact.Listing, error) {
	l, err := c.Index.Listing(ctx, path)
	if artifact.IsAbsent(err) {
		return artifact.Listing{}, nil
	}
	return l, err
}

// Held is like [Index.Held], but an unknown module is not an error. The caller owns the slice.
func (c Catalog) Held(ctx context.Context, path string, skip func(version string) bool) ([]string, error) {
	versions, err := c.Index.Held(ctx, path, skip)
	if err != nil && !artifact.IsAbsent(err) {
		return nil, fmt.Errorf("versions of %s: %w", path, err)
	}
	return slices.Clone(versions), nil
}

// InfoOf returns the info of a published version. The info might not be stored, because the go
// command does not request the info of a version in its go.sum. In that case InfoOf synthesizes
// one, which may lack the optional Time field.
func (c Catalog) InfoOf(ctx context.Context, mv module.Version) *Answer {
	body, _ := c.Info(ctx, mv) // a request for a damaged info repairs it
	if a, err := parseInfo(body); err == nil {
		return a
	}

	info := artifact.RevInfo{Version: mv.Version}
	if at, err := module.PseudoVersionTime(mv.Version); err == nil {
		info.Time = at
	}
	return NewInfo(info)
}

// TimeOf returns the time in the result of [Catalog.InfoOf], given the manifest of mv or a zero one.
func (c Catalog) TimeOf(ctx context.Context, mv module.Version, man artifact.Manifest) time.Time {
	if !man.Info.IsZero() {
		body, _ := c.Inline(ctx, man, artifact.Info) // a request for a damaged info repairs it
		if info, err := artifact.ParseInfo(body); err == nil {
			return info.Time
		}
	}

	at, _ := module.PseudoVersionTime(mv.Version) // zero for a tag
	return at
}

// Info returns the published info of mv, or nil.
func (c Catalog) Info(ctx context.Context, mv module.Version) ([]byte, error) {
	man, err := c.Manifest(ctx, mv)
	if err != nil || man.Info.IsZero() {
		return nil, err
	}
	return c.Inline(ctx, man, artifact.Info) // an info is never a blob
}

// Inline returns the verified contents of an info or go.mod that is stored in the catalog itself.
func (c Catalog) Inline(ctx context.Context, man artifact.Manifest, k artifact.Kind) ([]byte, error) {
	ref := man.Ref(k)
	b, err := c.Index.Inline(ctx, ref.Digest)
	if err == nil && artifact.RefOf(b) != ref {
		err = fmt.Errorf("the catalog has %v for it: %w", artifact.RefOf(b), artifact.ErrDamaged)
	}
	if err != nil {
		return nil, artifact.NotAbsent(fmt.Errorf("%s %s: %w", man.Module, k, err))
	}
	return b, nil
}

// HasStored reports whether the catalog shows any stored version of a module.
func (c Catalog) HasStored(ctx context.Context, path string) bool {
	first, _ := c.Index.FirstVersion(ctx, path) // a request for a version reports the error
	return first != ""
}

// isStored reports whether body is an info whose version has a stored go.mod or zip.
func (c Catalog) isStored(ctx context.Context, path string, body []byte) bool {
	version := infoIn(body).Version
	if version == "" {
		return false
	}

	man, err := c.Manifest(ctx, module.Version{Path: path, Version: version})
	return err == nil && !(man.Mod.IsZero() && man.Zip.IsZero())
}

// commitHash matches a full or abbreviated commit hash.
var commitHash = regexp.MustCompile("^[0-9a-f]{7,40}$")

// resolveLocally resolves mv without the upstream. For a path without /v2, v2.0.0 resolves to
// v2.0.0+incompatible. A commit hash resolves to its pseudo-version if exactly one is stored with
// both go.mod and zip. Otherwise mv is returned unchanged.
func (c Catalog) resolveLocally(ctx context.Context, mv module.Version) module.Version {
	incompatible := module.Version{Path: mv.Path, Version: mv.Version + "+incompatible"}
	if mv.Version != "" && !artifact.IsCanonical(mv) && artifact.IsCanonical(incompatible) {
		return incompatible
	}

	if !commitHash.MatchString(mv.Version) {
		return mv
	}

	held, err := c.Held(ctx, mv.Path, func(v string) bool { return !strings.Contains(v, mv.Version[:7]) })
	held = slices.DeleteFunc(held, func(v string) bool { return !isCommitOf(mv.Version, v) })
	if err == nil && len(held) == 1 {
		mv.Version = held[0]
	}
	return mv
}

// isCommitOf reports whether hash names the commit of a pseudo-version.
func isCommitOf(hash, version string) bool {
	rev, err := module.PseudoVersionRev(version) // rev is abbreviated to 12 hex digits
	return err == nil && commitHash.MatchString(hash) && strings.HasPrefix(rev, hash[:min(len(rev), len(hash))])
}

// NeedsUpstream reports whether only the upstream can resolve a query to the given version, even if
// that version is stored. A branch name is an example.
func NeedsUpstream(query, version string) bool {
	namesVersion := version == query || version == query+"+incompatible" || isCommitOf(query, version)
	return modquery.IsRevision(query) && !namesVersion
}

// heldManifest returns the manifest of mv, and reports whether its go.mod and zip are both stored.
// An empty version selects the newest such version.
func (c Catalog) heldManifest(ctx context.Context, mv module.Version) (artifact.Manifest, bool) {
	if mv.Version == "" {
		held, err := c.Held(ctx, mv.Path, nil)
		if err != nil || len(held) == 0 {
			return artifact.Manifest{}, false
		}
		mv = modquery.Newest(mv.Path, held)
	}

	man, err := c.Manifest(ctx, mv)
	return man, err == nil && man.IsHeld()
}

// storedInfo returns the published info of a version, or the zero value.
func (c Catalog) storedInfo(ctx context.Context, path, version string) (artifact.RevInfo, error) {
	body, err := c.Info(ctx, module.Version{Path: path, Version: version})
	if body == nil {
		return artifact.RevInfo{}, err
	}
	return artifact.ParseInfo(body)
}
