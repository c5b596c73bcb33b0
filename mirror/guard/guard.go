// Package guard decides whether a client may access a module version. All routes, web pages and
// commands go through it.
//
// [Guard.Version] is the one call for a route that reads a stored version (version.go). A download
// can learn some facts only from its fetch, so it passes the checks one by one, in this order:
//
//	Guard.MayRead     The client's credential gives access to the module path (rights.go).
//	Module.Check      The version is not removed, blocked as malware or denied (module.go).
//	                  If the policy says so, it must also be old enough (age.go) and have no
//	                  fixable vulnerability (fixes.go). It must not be another name for the
//	                  commit of a refused version (commit.go).
//	Module.CheckZip   The policy allows the licence in the zip (licencerule.go).
//	Guard.VersionExceptPath
//	                  The client has access to the repository from which a private version was read.
//	Watch             The credential stays valid until the response is sent (watch.go).
//
// Promises:
//
//   - Letter case, escaping and a ".git" suffix in a path affect no decision (see package names).
//   - A client without access gets the same response whether or not the module exists.
//   - A client cannot get a refused commit by requesting a pseudo-version, a branch or a commit
//     hash, provided that a stored .info file or the upstream identifies the commit.
//   - If a redirect or a go-import page leads to another repository, the client's access to that
//     repository is checked as well.
//   - If the rules cannot be read, requests fail. A version is never served unchecked.
//   - A mirror that takes its rules from a central mirror also receives the facts on which that
//     mirror's decisions are based (survey.go, findings.go).
//
// The go.mod and the checksums of a refused version stay available. The go command reads them for
// versions that it does not build, so a refusal would break builds that use a newer version.
// [Guard.CheckShadowed] has the exceptions. Some rules spare the .info too; see [Module.ForGraph].
//
// Prefetch and the commands warm, import and follow store no refused public zip. The exception is a
// refused licence: the mirror stores the zip before it reads the licence, and keeps it.
//
// Subpackages:
//
//	policy    the operator's rules that refuse versions
//	advisory  the OSV feeds that those rules name
//	licence   the detection of licences
//	exposure  events about downloaded versions that a new advisory affects
//	malware   rechecks of stored versions at the upstream, and their blocks
//	shadow    stored public versions whose paths have since become private
//	ledger    which client fetched which version
package guard

import (
	"context"
	"errors"
	"sync"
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
	// IsUnlisted reports whether a module was stored as private, but is missing from this node's
	// list of private modules.
	IsUnlisted(path string) bool
}

// Source looks up module metadata on remote hosts. It must not store zips. An error matches
// [io/fs.ErrNotExist] only if the host reports that the module or version does not exist.
type Source interface {
	// Record looks up a public version in the checksum database and returns its record.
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
	Licences *Licences        // required if the policy can have a licence rule
	// Shadowed finds stored public versions whose module path is now configured as private. If it
	// is nil, that check is skipped.
	Shadowed *shadow.Finder
	// Centre is the mirror from which this node takes its rules, or nil if there is none. If it is
	// set, Policy must be set too.
	Centre Centre
	// SourceAppliesRules is true if the Centre is also the Source, and so has applied the rules to
	// the lists and files that it sends.
	SourceAppliesRules bool
	// Differences is set on a site that gets private versions from another mirror.
	Differences Differences
	Catalog     Catalog
	Source      Source        // if nil, the Guard makes no remote lookups
	Wait        time.Duration // the timeout for Source lookups when the artifact is already stored
	// Requirements reads the go.mod of a version. It is required if Policy is set.
	Requirements func(ctx context.Context, mv module.Version, cachedOnly bool) ([]module.Version, error)
}

// Guard makes the access decisions for one node. It is safe for concurrent use.
type Guard struct {
	config Config

	removed pathCache[*artifact.RemovedError]
	blocked pathCache[*Block]

	// recordTimes caches when each version was added to the checksum database.
	recordTimes versionCache[policy.RecordTime]
	// origins caches the commit and repository from each version's stored .info file.
	origins versionCache[origin]
	// commitByTag caches the commit that the upstream reported for each tag.
	commitByTag versionCache[origin]
	// taggedCommits is the set of commits that are known to be tagged, keyed by path@commit.
	taggedCommits versionCache[struct{}]
	// refusingTags has the tags for [Guard.RecheckTags], by module path and by refused version.
	refusingTags versionCache[[]string]
	// commitResults caches the versions that were found not to share a commit with a refused
	// version.
	commitResults versionCache[cachedResult]
	// fixResults caches the vulnerable versions for which no allowed fix was found.
	fixResults versionCache[cachedResult]
	// readiness caches when each fix is ready. Writers hold readinessMu.
	readiness   versionCache[readiness]
	readinessMu sync.Mutex
	// sumDBTimedOut is true if the last checksum database lookup timed out.
	sumDBTimedOut atomic.Bool

	privacy       moduleCache[bool] // whether a module is exempt from licence rules
	commitIndexes moduleCache[commitIndex]
	versionLists  moduleCache[[]string] // caches the results of Module.versions

	watches watchList
}

// New returns a Guard.
func New(c Config) *Guard {
	g := &Guard{
		config:        c,
		recordTimes:   newVersionCache[policy.RecordTime](),
		origins:       newVersionCache[origin](),
		commitByTag:   newVersionCache[origin](),
		refusingTags:  newVersionCache[[]string](),
		taggedCommits: newVersionCache[struct{}](),
		commitResults: newVersionCache[cachedResult](),
		fixResults:    newVersionCache[cachedResult](),
		readiness:     newVersionCache[readiness](),
		privacy:       newModuleCache[bool](),
		commitIndexes: newModuleCache[commitIndex](),
		versionLists:  newModuleCache[[]string](),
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
	if g.config.Licences != nil {
		epoch += g.config.Licences.refusals.Load()
	}
	if g.config.Removals != nil {
		epoch += g.config.Removals.Epoch()
	}
	if g.config.Blocks != nil {
		epoch += g.config.Blocks.Epoch()
	}
	if g.config.Differences != nil {
		epoch += g.config.Differences.Epoch()
	}
	return epoch
}

// IsRefusal reports whether err means that a version was refused, as opposed to a failure that
// prevented a decision.
func IsRefusal(err error) bool {
	return errors.As(err, new(*artifact.PolicyError)) || errors.As(err, new(*artifact.RemovedError)) ||
		errors.As(err, new(*shadow.Error)) || errors.As(err, new(Difference))
}
