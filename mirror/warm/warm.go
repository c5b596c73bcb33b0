// Package warm makes a mirror fetch everything that a build needs, before the build asks for it.
//
// "modmirror warm" is a GOPROXY client that reads only the first byte of each zip. POST /warm calls
// the mirror in the same process. Both are subject to the caller's rights, limits and fair share,
// and the mirror verifies and replicates as for any request. A run keeps no state: after a crash,
// run it again.
//
// A version counts as stored only if the mirror has committed it, and its sums match the caller's
// go.sum files.
//
// Subpackage modlist reads lists of versions, such as go.sum files. Subpackage webhook fetches a
// private version when its git host reports a push.
package warm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/warm/modlist"
)

// DefaultJobs is the default number of versions to fetch concurrently.
const DefaultJobs = 16

// MaxVersions is the maximum number of versions in one run.
const MaxVersions = 100_000

var errTooManyVersions = fmt.Errorf("the input needs more than %d versions; split it", MaxVersions)

// Config describes a run.
type Config struct {
	Source    Source
	List      *modlist.List
	Platforms []string              // platforms for which toolchains are fetched; see ParsePlatforms
	Jobs      int                   // number of concurrent fetches; must be at least 1
	Progress  func(done, total int) // optional; never called concurrently

	// NoProxy has the patterns of GONOPROXY. A run requests a matching module only if the mirror
	// serves it as a private module. Entries returns the mirror's private entries, and is called
	// only for such a module.
	NoProxy string
	Entries func() (*private.List, error)

	memory *memoryAccount // limits the run's memory use; nil means no limit
}

var platformPattern = regexp.MustCompile(`^[a-z0-9]+[/_-][a-z0-9]+$`)

// ParsePlatforms parses values such as "linux/amd64,darwin/arm64", or "none".
func ParsePlatforms(values []string) (platforms []string, err error) {
	for p := range strings.SplitSeq(strings.ToLower(strings.Join(values, ",")), ",") {
		p = strings.TrimSpace(p)
		if p == "none" {
			continue
		}
		if !platformPattern.MatchString(p) {
			return nil, fmt.Errorf("%.40q is not a platform; write GOOS/GOARCH, such as linux/amd64, or none", p)
		}
		platforms = append(platforms, strings.NewReplacer("/", "-", "_", "-").Replace(p))
	}
	return platforms, nil
}

// item is the state of one version. Only one goroutine at a time works on it.
type item struct {
	needsZip bool // the build needs the zip
	// selected is true if the version is in a build list, so "go list -m all" needs its .info file.
	selected bool
	onlyInfo bool // only the .info file is needed; the report omits the version unless it fails
	// fetched is true if the mirror did not already have all of the version's files.
	fetched bool
	err     error
	summary *gomod.File // the go line and requirements, or nil if the go.mod has not been read
}

// run is the state of one call of [Run] or [Plan].
type run struct {
	Config
	// items holds the state of each version. The map is not modified while [run.forEach] runs
	// callbacks.
	items map[module.Version]*item

	selected  map[module.Version]bool // the build lists of all main modules
	minimumGo map[string]bool         // the Go versions that tools and dependencies require
	skipped   map[string]bool         // see [Report.Skipped]
	advice    Advice
	pins      Advice // the exact versions of queries, for [Plan]

	commandDirs []module.Version // see [run.addCommands]

	chargedItems int        // number of items already charged to the memory account
	largeFileMu  sync.Mutex // held while a large go.mod or list is in memory
}

func newRun(c Config) *run {
	c.Source = checkedSource{Source: c.Source, check: c.checkNoProxy}
	return &run{
		Config:    c,
		items:     map[module.Version]*item{},
		selected:  map[module.Version]bool{},
		minimumGo: map[string]bool{},
		skipped:   map[string]bool{},
	}
}

// Run makes the mirror fetch all the versions that c.List needs. Failures of individual versions
// are listed in the report. Run returns an error only if it had to stop early.
func Run(ctx context.Context, c Config) (Report, error) {
	start := time.Now()
	r := newRun(c)
	if err := r.plan(ctx); err != nil {
		return Report{}, err
	}
	if err := r.requestCommandDirs(ctx); err != nil {
		return Report{}, err
	}

	// The go command does not need the mirror for these modules, so they are no failures.
	for mv, it := range r.items {
		if errors.Is(it.err, errNoProxy) {
			r.skip(mv, errNoProxy.Error())
		}
	}

	all := slices.Collect(maps.Keys(r.items))
	module.Sort(all)

	var mu sync.Mutex
	done := 0
	err := r.forEach(ctx, all, func(ctx context.Context, mv module.Version, it *item) error {
		err := r.fetch(ctx, mv, it)

		mu.Lock()
		defer mu.Unlock()
		done++
		if r.Progress != nil {
			r.Progress(done, len(all))
		}
		return err
	})
	if err != nil {
		return Report{}, err
	}
	return r.report(all, time.Since(start)), nil
}

// item returns the state of mv, adding the version to the run if necessary.
func (r *run) item(mv module.Version) *item {
	if r.items[mv] == nil {
		r.items[mv] = &item{}
	}
	return r.items[mv]
}

// forEach calls f once for every version that has not failed yet. If f returns a [versionError], it
// is recorded for that version and the others continue. Any other error aborts the run.
func (r *run) forEach(parent context.Context, versions []module.Version,
	f func(context.Context, module.Version, *item) error) error {
	todo := map[module.Version]*item{}
	for _, mv := range versions {
		if it := r.item(mv); it.err == nil {
			todo[mv] = it
		}
	}

	if len(r.items) > MaxVersions {
		return errTooManyVersions
	}
	added := max(len(r.items)-r.chargedItems, 0)
	r.chargedItems += added
	if err := r.memory.charge(added * versionCost); err != nil {
		return err
	}

	g, ctx := errgroup.WithContext(parent)
	g.SetLimit(r.Jobs)
	for mv, it := range todo {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error {
			err := f(ctx, mv, it)
			if failed, ok := errors.AsType[*versionError](err); ok {
				it.err = err
				// Charge for three copies of the text: in the error, in the report and in its JSON.
				return r.memory.charge(3 * (len(failed.text) + len(mv.Path) + len(mv.Version)))
			}
			return err
		})
	}

	err := g.Wait()
	return cmp.Or(context.Cause(parent), err)
}
