// Package guard decides whether a client may access a module version. All routes, web pages and
// commands go through it.
//
// A request passes these checks, in this order:
//
//	Guard.MayRead     the right to the path; decided by path and credential alone (rights.go)
//	Module.Check      removals, the upstream's malware blocks and the policy (module.go), the age
//	                  of the version (age.go), fixes of its flaws (fixes.go), and other versions of
//	                  its commit (commit.go)
//	Guard.MayReadAs   the right to the repository that a private version was really read from
//	Watch             the credential stays valid until the answer is sent (watch.go)
//
// Promises:
//
//   - Capitals, escapes and a ".git" suffix change no decision (see package names).
//   - A reader without the right gets the same answer whether or not the module exists.
//   - A refused commit does not return as a pseudo-version, a branch or a commit query, if a
//     stored info or the source names that commit.
//   - A source does not widen a right: a redirect or a go-import page adds a check.
//   - Rules that cannot be read are an outage. They never allow a version.
//   - A site decides with the facts that its centre has found (survey.go, findings.go).
//
// The go.mod and the checksums of a refused version stay available. The go command reads them for
// versions that it does not build, so a refusal would break builds that use a newer version.
// The exception is a public version under a private entry ([Guard.CheckShadowed]).
//
// The packages below it:
//
//	policy    the operator's rules that refuse versions
//	advisory  the OSV feeds that those rules name
//	malware   rechecks of stored versions at the upstream, and their blocks
//	shadow    public versions under a private entry
//	ledger    which client fetched which version
package guard

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/guard/shadow"
)

// Catalog is this node's copy of the published versions. Its methods must not use the network.
type Catalog interface {
	// Manifest returns the manifest of a version. If the version is not published, the manifest
	// lists no artifacts.
	Manifest(ctx context.Context, mv module.Version) (artifact.Manifest, error)
	// Info returns the stored .info file of a version, or nil if there is none.
	Info(ctx context.Context, mv module.Version) ([]byte, error)
	// Versions returns the versions of a module with any published artifact.
	Versions(ctx context.Context, path string) ([]string, error)
	// Listed returns the module's version list as last fetched from the source, or nil.
	Listed(ctx context.Context, path string) ([]string, error)
	// ModuleEpoch returns a counter that increases whenever a module's stored versions or version
	// list change. It must not block.
	ModuleEpoch(path string) uint64
	// IsUnlisted reports whether a module is private even though this node's private module
	// configuration does not cover it.
	IsUnlisted(path string) bool
}

// Source looks up module metadata on remote hosts. It must not store zips. An error matches
// [io/fs.ErrNotExist] only if the host reports that the module or version does not exist.
type Source interface {
	// Record returns the record of a public version in its checksum database.
	Record(ctx context.Context, mv module.Version) (artifact.Record, error)
	// Resolve returns the .info file for a version or commit.
	Resolve(ctx context.Context, mv module.Version) ([]byte, error)
	// Tags returns the list of a module's versions.
	Tags(ctx context.Context, path string) ([]string, error)
}

// Config configures a Guard. Only Catalog is required.
type Config struct {
	Private  *private.List    // if nil, all modules are public
	Access   Access           // if nil, no client can log in
	Removals Removals         // if nil, no version counts as removed
	Blocks   Blocks           // if nil, no version is blocked as malware
	Policy   *policy.Enforcer // if nil, there are no rules
	// Shadowed finds stored public versions whose module path is now configured as private. If it
	// is nil, that check is skipped.
	Shadowed *shadow.Finder
	// Centre is the mirror from which this node takes its rules, or nil if there is none. If it is
	// set, Policy must be set too.
	Centre  Centre
	Catalog Catalog
	Source  Source        // if nil, the Guard makes no remote lookups
	Wait    time.Duration // the timeout for Source lookups when the artifact is already stored
}

// Guard makes the access decisions for one node. It is safe for concurrent use.
type Guard struct {
	config Config

	removed byPath[*artifact.RemovedError]
	blocked byPath[*Block]

	// entered caches when each version was added to the checksum database.
	entered memo[time.Time]
	// origins caches the commit and repository from each version's stored .info file.
	origins memo[origin]
	// tagged caches the commit that the upstream reported for each tag.
	tagged memo[origin]
	// hasTag is the set of commits that are known to be tagged, keyed by path@commit.
	hasTag memo[struct{}]
	// cleared caches the versions that were found not to share a commit with a refused version.
	cleared memo[clearance]
	// unfixed caches the vulnerable versions for which no allowed fix was found.
	unfixed memo[clearance]
	// silent is true if the last checksum database lookup timed out.
	silent atomic.Bool

	commits moduleMemo[commitIndex]
	known   moduleMemo[[]string] // caches the results of Module.versions

	watches watches
}

// New returns a Guard.
func New(c Config) *Guard {
	g := &Guard{
		config:  c,
		entered: newMemo[time.Time](),
		origins: newMemo[origin](),
		tagged:  newMemo[origin](),
		hasTag:  newMemo[struct{}](),
		cleared: newMemo[clearance](),
		unfixed: newMemo[clearance](),
		commits: newModuleMemo[commitIndex](),
		known:   newModuleMemo[[]string](),
	}
	g.watches.guard = g
	return g
}

// Epoch returns a counter that increases whenever an allowed version may have become refused,
// except when a waiver expires. A cached decision is valid only while the counter has the value
// that it had when the check began.
func (g *Guard) Epoch() uint64 {
	if g.config.Centre == nil {
		return g.RulesEpoch()
	}
	return g.RulesEpoch() + g.config.Centre.Epoch()
}

// RulesEpoch is like [Guard.Epoch], but does not increase when the central mirror sends new
// [Findings].
func (g *Guard) RulesEpoch() uint64 {
	epoch := g.config.Policy.Epoch() + g.config.Private.Epoch()
	if g.config.Removals != nil {
		epoch += g.config.Removals.Epoch()
	}
	if g.config.Blocks != nil {
		epoch += g.config.Blocks.Epoch()
	}
	return epoch
}

// IsRefusal reports whether err is the refusal of a version, and not a failure to decide.
func IsRefusal(err error) bool {
	return errors.As(err, new(*artifact.RefusedError)) || errors.As(err, new(*artifact.RemovedError)) ||
		errors.As(err, new(*shadow.Error))
}
