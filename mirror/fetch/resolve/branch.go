package resolve

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/health"
)

// An old commit in place of a branch can downgrade a project unnoticed. So a branch is repeated only
// if the source confirmed it shortly before the outage, and no later version has appeared since.
//
// A version does not show which branch it is on. When one appears, the nodes that have served a branch
// of that module resolve it again. If the branch is unchanged, it can still be repeated.
const (
	maxBranchAge  = 7 * 24 * time.Hour
	renewAfter    = 24 * time.Hour   // how often the catalog learns that a branch is unchanged
	failingTTL    = 10 * time.Minute // a failure after such a pause begins a new outage
	branchesBytes = 256 << 10
)

// branches decides whether the last response for a branch may be repeated, and keeps it current.
type branches struct {
	Catalog
	config    *Config
	health    *health.Monitor
	responses *responses
	query     func(ctx context.Context, mv module.Version, cachedOnly bool) (*Answer, artifact.Outcome, error)
	watched   lru.Cache[module.Version, bool] // those that clients of this node have requested lately

	// failing has the branches for which a proxy's search has failed for a whole retry window.
	failing lru.Cache[module.Version, bool]
}

// releaseNumber matches tags such as 2024.1.1 and v1.2.3+build7, which authors do not move.
var releaseNumber = regexp.MustCompile(`^v?\d+\.\d+\.\d+(\+[0-9A-Za-z.-]+)?$`)

// isBranch reports whether a query that resolved to the given info can resolve to other code later.
func isBranch(query module.Version, body []byte) bool {
	if query.Version == "" || len(body) == 0 {
		return false
	}

	info := infoIn(body)
	if releaseNumber.MatchString(query.Version) {
		return info.IsFromBranch()
	}
	if !commitHash.MatchString(query.Version) {
		return strings.TrimSuffix(info.Version, "+incompatible") != module.CanonicalVersion(query.Version) &&
			info.Version != query.Version
	}
	if module.IsPseudoVersion(info.Version) {
		return !isCommitOf(query.Version, info.Version)
	}
	return info.Commit() != "" && !strings.HasPrefix(info.Commit(), query.Version)
}

// last returns the last response for a branch whose request has failed.
func (b *branches) last(ctx context.Context, mv module.Version, last artifact.Response,
	failure error) lastResponse {
	age := time.Since(last.At).Abs()
	for _, f := range []*retry.Fault{retry.Of(failure), retry.Of(b.health.MarkOutage(mv.Path, failure))} {
		if f != nil && f.Since.After(last.At) { // the outage itself does not count
			age = min(age, f.Since.Sub(last.At))
		}
	}

	found := lastResponse{rule: forNothing, answer: b.responses.lastQuery(ctx, mv), branch: &last}
	isRecent := age <= maxBranchAge || !b.config.sources.Of(mv.Path).CanBeAsked
	if found.answer != nil && isRecent && !b.isOvertaken(ctx, mv.Path, last) {
		found.rule = forBranch
	}
	return found
}

// noteFailedSearch records that a proxy has reported its own failure as a 404, which leaves its host
// up. It returns the start of the retry window for a client that arrived at the given time. After one
// client has waited for the whole window, the next ones retry only for [Settings.StaleWait].
func (b *branches) noteFailedSearch(mv module.Version, arrived time.Time) time.Time {
	if _, isLasting := b.failing.Get(mv); !isLasting && time.Since(arrived) < b.config.Retry.Window {
		return arrived
	}

	b.failing.Put(mv, true, int64(len(mv.Path)+len(mv.Version)), failingTTL)
	return arrived.Add(b.config.StaleWait - b.config.Retry.Window)
}

// isOvertaken reports whether a later version has appeared since the response for a branch expired.
func (b *branches) isOvertaken(ctx context.Context, path string, last artifact.Response) bool {
	return b.hasLaterVersion(ctx, path, last.Body, last.At.Add(b.config.sources.Of(path).QueryTTL))
}

// hasLaterVersion reports whether a version that may descend from the one in an info has been listed
// or stored since the given time.
func (b *branches) hasLaterVersion(ctx context.Context, path string, body []byte, since time.Time) bool {
	tip := infoIn(body)
	mayFollow := func(version string) bool {
		if semver.Compare(version, tip.Version) <= 0 {
			return false
		}
		info := b.InfoOf(ctx, module.Version{Path: path, Version: version}).Info
		if !b.config.sources.Of(path).CanBeAsked { // no query could clear a false suspicion
			return info.Time.After(tip.Time)
		}
		return info.Time.IsZero() || !info.Time.Before(tip.Time)
	}

	l, err := b.Listing(ctx, path)
	if err != nil {
		return true // an error is better than an old commit
	}
	latest := infoIn(l.Latest)
	isListed := l.Listed.After(since) && slices.ContainsFunc(l.Versions, mayFollow)
	if isListed || l.LatestAt.After(since) && mayFollow(latest.Version) {
		return true
	}

	stored, err := b.Index.Versions(ctx, path)
	return err != nil || slices.ContainsFunc(stored, func(version string) bool {
		return mayFollow(version) && b.mayBeStoredAfter(ctx, module.Version{Path: path, Version: version}, since)
	})
}

func (c Catalog) mayBeStoredAfter(ctx context.Context, mv module.Version, t time.Time) bool {
	seq, err := c.Index.SeqOf(ctx, mv)
	if err != nil {
		return true
	}
	change, _, err := c.Index.Change(ctx, seq)
	return err != nil || change.At.After(t)
}

// needsRenewal reports whether the catalog needs an unchanged response for a branch again.
func (b *branches) needsRenewal(ctx context.Context, mv module.Version, recent, stored artifact.Response) bool {
	if recent.At.Sub(stored.At).Abs() >= renewAfter || recent.Needed && !stored.Needed {
		return true
	}
	return b.isOvertaken(ctx, mv.Path, stored) && !b.isOvertaken(ctx, mv.Path, recent)
}

func (b *branches) watch(mv module.Version) {
	b.watched.Put(mv, true, int64(len(mv.Path)+len(mv.Version)), maxBranchAge)
}

// watchDefaults watches the usual branches of a module if any node has served them lately, even
// before a restart. The catalog has only hashes of queries, so it cannot name other branches.
func (b *branches) watchDefaults(ctx context.Context, path string) {
	for _, name := range []string{"main", "master"} {
		mv := module.Version{Path: path, Version: name}
		if last, _ := b.responses.last(ctx, artifact.OpQuery, mv); time.Since(last.At) < maxBranchAge {
			b.watch(mv)
		}
	}
}

// recheck resolves the watched branches of a module again if a version has overtaken them. It
// does not block.
func (b *branches) recheck(path string) {
	for _, mv := range b.watched.Keys(func(mv module.Version) bool { return mv.Path == path }) {
		job := b.config.Flights.Job("recheck "+mv.String(), b.config.Flights.FetchBudget, make(task.Semaphore, 1))
		flight.Start(job, func(ctx context.Context) (a *Answer, err error) {
			defer b.responses.reconsider(path)
			_, isWatched := b.watched.Get(mv)
			last, _ := b.responses.last(ctx, artifact.OpQuery, mv)
			if !isWatched || !b.isStored(ctx, path, last.Body) || !b.hasLaterVersion(ctx, path, last.Body, last.At) {
				return nil, nil
			}

			// While the response is cached, a query would not reach the source.
			if left := b.config.sources.Of(path).QueryTTL - time.Since(last.At); left > 0 {
				time.AfterFunc(left, func() { b.recheck(path) })
				return nil, nil
			}
			a, _, err = b.query(ctx, mv, AllowNetwork)
			return a, err
		})
	}
}

// BranchError is the failure of a query for a branch, with a stored version to use in its place.
type BranchError struct {
	error
	Pin    *Answer // the info of that version
	Advice string
}

func (e *BranchError) Unwrap() error { return e.error }

// explain returns the error for a branch that does not get its last response.
func (b *branches) explain(ctx context.Context, mv module.Version, last artifact.Response, cause error) error {
	cause = artifact.MayHaveMoved(cause)
	pin := module.Version{Path: mv.Path, Version: b.heldUpTo(ctx, mv.Path, last.Body)}
	if pin.Version == "" {
		return cause
	}

	advice := fmt.Sprintf("the branch may have moved since %s; to build its last known version, pin %s",
		last.At.UTC().Format(time.DateOnly), pin.Version)
	if infoIn(last.Body).Version != pin.Version {
		advice = "the branch's last version is not stored; for an older one, possibly of another branch, pin " +
			pin.Version
	}
	return &BranchError{error: cause, Pin: b.InfoOf(ctx, pin), Advice: advice}
}

// heldUpTo returns the highest held version that is not above the one in an info, or "".
func (c Catalog) heldUpTo(ctx context.Context, path string, body []byte) string {
	tip, err := artifact.ParseInfo(body)
	if err != nil {
		return ""
	}

	held, _ := c.Held(ctx, path, func(v string) bool { return semver.Compare(v, tip.Version) > 0 })
	return slices.MaxFunc(append(held, ""), semver.Compare)
}
