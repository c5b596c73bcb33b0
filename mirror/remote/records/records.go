// Package records compares the private versions that a site stores with those of its primary mirror.
//
// A restore or recovery of the primary can lose a private version, which may then be published again
// with other content. The site cannot take that content, because a stored version never changes. So
// whenever the primary has a new cluster id, a [Checker] requests the primary's hashes of every
// stored private version:
//
//	the same hashes   Nothing changes.
//	other hashes      The site refuses the version, and reports it.
//	no such version   The site reports it, and keeps serving it, because it may have the last copy.
//	no response       The site reports that, and keeps serving the version.
//
// In the last three cases, the request is repeated, ever less often, until the hashes are the same.
// These versions are listed in the file [Name], so a refusal outlasts a restart while the primary is
// unreachable.
package records

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard"
)

// Primary is the mirror from which a site gets private versions.
type Primary interface {
	// Cluster returns a text that changes with the primary's cluster id, or "" if the primary does
	// not respond.
	Cluster(ctx context.Context) string
	// Provides reports whether the site gets a module from the primary.
	Provides(modulePath string) bool
	// Sums returns the go.sum hashes of a version. The error matches [fs.ErrNotExist] only if the
	// primary has no such version.
	Sums(ctx context.Context, mv module.Version) (zip, mod string, err error)
}

// Catalog is the site's own catalog.
type Catalog interface {
	Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error]
	Manifest(ctx context.Context, mv module.Version) (artifact.Manifest, error)
}

// Config configures a [Checker]. All fields are required.
type Config struct {
	Primary Primary
	Catalog Catalog
	// IsCaughtUp reports whether Catalog has the versions that the site's other nodes stored while
	// this node was down.
	IsCaughtUp func() bool
	// IsWithheld reports whether the site refuses a version to all clients, as after a removal. Such a
	// version is neither compared nor reported.
	IsWithheld func(context.Context, module.Version) bool
	Dir        string        // the data directory
	Every      time.Duration // the pause between two calls of Primary.Cluster
	Log        *slog.Logger
}

const (
	maxRequests    = 4 // concurrent requests to the primary
	requestTimeout = time.Minute
	// The pause before a repetition grows with the number of versions, to spare the primary. Behind
	// a load balancer with two clusters, its id changes all the time.
	pausePerVersion = 500 * time.Millisecond
	maxPause        = 5 * time.Minute
	// A request for a lost version can reach the git host, so the pause also grows with each repetition.
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = time.Minute
)

// result says why a version does not match the primary's. It is a stored format.
type result string

const (
	same       result = ""
	otherZip   result = "other-zip"
	otherGoMod result = "other-go.mod" // the zip then differs too, because it contains the go.mod
	lost       result = "lost"
	unchecked  result = "unchecked"
)

func (r result) differs() bool { return r == otherZip || r == otherGoMod }

// Checker compares the private versions of one node. It implements [guard.Differences].
type Checker struct {
	config Config
	epoch  atomic.Uint64

	// Only Run uses these fields.
	cluster     string        // the primary's id at the last comparison of all versions; "" if one is due
	repeatAt    time.Time     // when the versions in results are compared again
	repeatAllAt time.Time     // the earliest time for another comparison of all versions
	backoff     time.Duration // is added to the next pause
	saved       file

	mu      sync.RWMutex
	results map[module.Version]result // guarded by mu; without the versions that are the same
	// refused is guarded by mu. It is keyed by path and version, and its inner maps never change.
	refused map[string]map[string]guard.Difference
	open    map[result]int // guarded by mu; counts the results that need an operator
}

// New returns a Checker with the saved results. It does not contact the primary.
func New(c Config) *Checker {
	k := &Checker{
		config:  c,
		results: map[module.Version]result{},
		refused: map[string]map[string]guard.Difference{},
		open:    map[result]int{},
	}

	found, err := disk.ReadJSON(filepath.Join(c.Dir, Name), &k.saved)
	if err != nil || found && k.saved.Format != fileFormat {
		c.Log.Warn("cannot read which private versions differ from the primary mirror's; all are compared again",
			"file", Name, "err", err)
		k.saved = file{}
	}

	k.cluster = k.saved.Cluster
	for _, v := range k.saved.Versions {
		k.record(module.Version{Path: v.Module, Version: v.Version}, v.Result)
	}
	return k
}

// Epoch implements [guard.Differences].
func (k *Checker) Epoch() uint64 { return k.epoch.Load() }

// Of implements [guard.Differences].
func (k *Checker) Of(modulePath string) map[string]guard.Difference {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.refused[modulePath]
}

// Run compares the versions until ctx is done.
func (k *Checker) Run(ctx context.Context) {
	var lastErr error
	for {
		err := k.step(ctx)
		if err != nil && lastErr == nil && ctx.Err() == nil {
			k.config.Log.Warn("cannot compare the private versions with the primary mirror's", "err", err)
		}
		lastErr = err

		if !task.Sleep(ctx, k.config.Every) {
			return
		}
	}
}

// step compares all versions if the primary has a new cluster id, and otherwise those that are due.
func (k *Checker) step(ctx context.Context) error {
	cluster := k.config.Primary.Cluster(ctx)
	if cluster != "" && cluster != k.cluster {
		k.cluster = "" // the comparison stays due if the earlier id returns
	}
	isNew := cluster != "" && k.cluster == "" && !time.Now().Before(k.repeatAllAt) && k.config.IsCaughtUp()
	if !isNew && time.Now().Before(k.repeatAt) {
		return nil
	}

	versions := k.unsettled(ctx)
	if isNew {
		var err error
		if versions, err = k.stored(ctx); err != nil {
			return err
		}
	}

	if cluster != "" {
		fairshare.Each(len(versions), maxRequests, func(i int) { k.compare(ctx, versions[i]) })
	}
	if isNew && ctx.Err() == nil {
		k.cluster, k.repeatAllAt = cluster, afterPause(versions)
	}

	versions = k.unsettled(context.WithoutCancel(ctx))
	if isNew || cluster == "" || len(versions) == 0 {
		k.backoff = 0
	} else {
		k.backoff = min(max(2*k.backoff, firstBackoff), maxBackoff)
	}
	k.repeatAt = afterPause(versions).Add(k.backoff)
	return k.save()
}

// afterPause returns the earliest time at which the versions may be compared again.
func afterPause(versions []module.Version) time.Time {
	return time.Now().Add(min(time.Duration(len(versions))*pausePerVersion, maxPause))
}

// isRelevant reports whether clients could get a version that came from the primary.
func (k *Checker) isRelevant(ctx context.Context, mv module.Version) bool {
	return k.config.Primary.Provides(mv.Path) && !k.config.IsWithheld(ctx, mv)
}

// stored returns the relevant private versions. The newest come first, because a restore loses
// those. It marks withheld ones as unchecked, so that they are compared once they are served.
func (k *Checker) stored(ctx context.Context) (versions []module.Version, _ error) {
	position := map[module.Version]int64{} // in this site's log of private versions
	for m, err := range k.config.Catalog.Manifests(ctx) {
		switch {
		case err != nil:
			return nil, err
		case !m.Record.IsOwn():
		case k.isRelevant(ctx, m.Module):
			position[m.Module] = m.Record.ID
		case k.config.Primary.Provides(m.Module.Path):
			k.record(m.Module, unchecked)
		}
	}

	newestFirst := func(a, b module.Version) int { return cmp.Compare(position[b], position[a]) }
	return slices.SortedFunc(maps.Keys(position), newestFirst), nil
}

// unsettled returns the relevant versions that are not known to be the same, and counts them for
// [Checker.Problems].
func (k *Checker) unsettled(ctx context.Context) (versions []module.Version) {
	k.mu.RLock()
	results := maps.Clone(k.results)
	k.mu.RUnlock()

	open := map[result]int{}
	for mv, r := range results {
		if k.isRelevant(ctx, mv) {
			versions = append(versions, mv)
			open[r]++
		}
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.open = open
	return versions
}

func (k *Checker) compare(ctx context.Context, mv module.Version) {
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	ours, err := k.config.Catalog.Manifest(requestCtx, mv)
	if errors.Is(err, fs.ErrNotExist) { // the file is older than the catalog
		k.record(mv, same)
		return
	}
	var zip, mod string
	if err == nil {
		zip, mod, err = k.config.Primary.Sums(requestCtx, mv)
	}

	r := same
	switch {
	case ctx.Err() != nil:
		return
	case errors.Is(err, fs.ErrNotExist):
		r = lost
	case err != nil:
		r = unchecked
	case mod != ours.ModSum:
		r = otherGoMod
	case zip != ours.ZipSum:
		r = otherZip
	}

	if k.record(mv, r) && r != same {
		k.config.Log.Warn("a private version does not match the primary mirror's",
			"module", mv.Path, "version", mv.Version, "result", r, "err", err)
	}
}

// record stores the result of a comparison, and reports whether it is new. A failed comparison does
// not replace an earlier result.
func (k *Checker) record(mv module.Version, r result) (changed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	old := k.results[mv]
	if r == old || r == unchecked && old != same {
		return false
	}
	k.results[mv] = r
	if r == same {
		delete(k.results, mv)
	}
	if !r.differs() && !old.differs() {
		return true
	}

	versions := map[string]guard.Difference{}
	maps.Copy(versions, k.refused[mv.Path])
	delete(versions, mv.Version)
	if r.differs() {
		versions[mv.Version] = guard.Difference{Module: mv, GoMod: r == otherGoMod}
	}
	k.refused[mv.Path] = versions
	k.epoch.Add(1)
	return true
}

// Problems reports the versions that need an operator. A problem must not name a private module, so
// it names the file that lists them.
func (k *Checker) Problems(l *problem.List) {
	k.mu.RLock()
	defer k.mu.RUnlock()

	add := func(count int, cause, remedy string) {
		if count > 0 {
			l.Add(problem.Records, cause+units.Count(count, "private version")+" of this node",
				"see "+Name+" in its data directory; "+remedy)
		}
	}
	add(k.open[otherZip]+k.open[otherGoMod], "clients are refused, because the primary mirror has other content for ",
		"publish a new version, and run modmirror remove for the old one")
	add(k.open[lost], "the primary mirror has lost ",
		"download each zip from this node, and publish it again")
	add(k.open[unchecked], "the primary mirror has not confirmed the hashes of ",
		"the log has the reason, and the node keeps trying")
}
