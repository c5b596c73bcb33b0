// Package warm makes a mirror fetch everything that a build needs, before the build asks for it.
//
// "modmirror warm" is a GOPROXY client that reads only the first byte of each zip. POST /warm calls
// the mirror in the same process. Both are subject to the caller's rights, limits and fair share,
// and the mirror verifies and replicates as for any request. A run keeps no state: after a crash,
// run it again.
//
// A version counts as stored only if the mirror has committed it, and its sums are those of the
// caller's go.sum files.
//
// Subpackage modlist reads lists of versions, such as go.sum files. Subpackage webhook fetches a
// private version when its git host reports a push.
package warm

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/warm/modlist"
)

// DefaultJobs is how many versions are fetched at a time, unless the caller says otherwise.
const DefaultJobs = 16

// maxVersions is the maximum number of versions in one run.
const maxVersions = 100_000

var errTooMany = fmt.Errorf("the input needs more than %d versions; split it", maxVersions)

// Config describes a run.
type Config struct {
	Source    Source
	List      *modlist.List
	Platforms []string              // platforms for which toolchains are fetched; see ParsePlatforms
	Jobs      int                   // number of concurrent fetches; must be at least 1
	Progress  func(done, total int) // optional; never called concurrently

	memory *account // limits the run's memory use; nil means no limit
}

// Report is the result of a run.
type Report struct {
	Versions int `json:"versions"`
	Fetched  int `json:"fetched"`
	Stored   int `json:"alreadyStored"`
	// Toolchains lists the Go toolchains among the versions. They are included in the counts above.
	Toolchains []string  `json:"toolchains"`
	Problems   []Problem `json:"problems"`
	Seconds    float64   `json:"seconds"`
}

// Problem describes a version that a build would fail to download.
type Problem struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Reason  string `json:"reason"`
}

// Print writes the report in human-readable form.
func (r Report) Print(w io.Writer) error {
	b := bufio.NewWriter(w)
	for _, p := range r.Problems {
		fmt.Fprintf(b, "failed %s@%s: %s\n", p.Module, p.Version, p.Reason)
	}

	fmt.Fprintf(b, "versions: %d fetched, %d already stored, %d failed, in %.1f s\n",
		r.Fetched, r.Stored, len(r.Problems), r.Seconds)
	if len(r.Toolchains) > 0 {
		fmt.Fprintf(b, "toolchains: %s\n", strings.Join(r.Toolchains, ", "))
	}
	return b.Flush()
}

var platform = regexp.MustCompile(`^[a-z0-9]+[/_-][a-z0-9]+$`)

// ParsePlatforms parses values such as "linux/amd64,darwin/arm64", or "none".
func ParsePlatforms(values []string) (platforms []string, err error) {
	for p := range strings.SplitSeq(strings.ToLower(strings.Join(values, ",")), ",") {
		p = strings.TrimSpace(p)
		switch {
		case p == "none":
		case !platform.MatchString(p):
			return nil, fmt.Errorf("%.40q is not a platform; write GOOS/GOARCH, such as linux/amd64, or none", p)
		default:
			platforms = append(platforms, strings.NewReplacer("/", "-", "_", "-").Replace(p))
		}
	}
	return platforms, nil
}

// Go toolchains are distributed as versions of this module, such as v0.0.1-go1.26.1.linux-amd64.
const toolchainModule, toolchainVersion = "golang.org/toolchain", "v0.0.1-"

// item is the state of one version. Only one goroutine at a time works on it.
type item struct {
	zip bool // the build needs the zip
	// selected is true if the version is in a build list, so "go list -m all" needs its .info file.
	selected bool
	onlyInfo bool // only the .info file is needed; the report omits the version unless it fails
	// fetched is true if the mirror did not already have all of the version's files.
	fetched bool
	failure error
	summary *summary // the parsed go.mod, or nil if it has not been read
}

type run struct {
	Config
	// items holds the state of each version. The map is not modified while [run.each] runs
	// callbacks.
	items map[module.Version]*item

	selected map[module.Version]bool // the build lists of all main modules

	counted  int        // number of items already charged to the memory account
	largeMod sync.Mutex // held while a large go.mod is in memory
}

// Run fetches all versions. An error means that it stopped early.
func Run(ctx context.Context, c Config) (Report, error) {
	start := time.Now()
	r := &run{Config: c, items: map[module.Version]*item{}, selected: map[module.Version]bool{}}
	if err := r.plan(ctx); err != nil {
		return Report{}, err
	}

	all := slices.Collect(maps.Keys(r.items))
	module.Sort(all)

	var mu sync.Mutex
	done := 0
	err := r.each(ctx, all, func(ctx context.Context, mv module.Version, it *item) error {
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

func (r *run) report(all []module.Version, took time.Duration) Report {
	report := Report{Versions: len(all), Toolchains: []string{}, Problems: []Problem{}, Seconds: took.Seconds()}
	for _, mv := range all {
		switch it := r.items[mv]; {
		case it.failure != nil:
			report.Problems = append(report.Problems, Problem{mv.Path, mv.Version, it.failure.Error()})
			continue
		case it.onlyInfo:
			report.Versions--
		case it.fetched:
			report.Fetched++
		default:
			report.Stored++
		}

		if mv.Path == toolchainModule {
			report.Toolchains = append(report.Toolchains, strings.TrimPrefix(mv.Version, toolchainVersion))
		}
	}
	return report
}

func (r *run) plan(ctx context.Context) error {
	if len(r.List.Toolchains)*len(r.Platforms) > maxVersions {
		return errTooMany
	}

	for mv, e := range r.List.Versions {
		r.item(mv).zip = e.Zip
	}
	for _, name := range r.List.Toolchains {
		for _, p := range r.Platforms {
			r.item(module.Version{Path: toolchainModule, Version: toolchainVersion + name + "." + p}).zip = true
		}
	}

	for _, f := range r.List.Mains {
		if err := r.addBuild(ctx, mainOf(f)); err != nil {
			return err
		}
	}
	if err := r.addRoots(ctx); err != nil {
		return err
	}

	r.addSelected()
	return nil
}

func (r *run) item(mv module.Version) *item {
	if r.items[mv] == nil {
		r.items[mv] = &item{}
	}
	return r.items[mv]
}

// each calls f once for every version that has not failed yet. If f returns a [failure], it is
// recorded for that version and the others continue. Any other error aborts the run.
func (r *run) each(parent context.Context, versions []module.Version,
	f func(context.Context, module.Version, *item) error) error {
	todo := map[module.Version]*item{}
	for _, mv := range versions {
		if it := r.item(mv); it.failure == nil {
			todo[mv] = it
		}
	}

	if len(r.items) > maxVersions {
		return errTooMany
	}
	added := max(len(r.items)-r.counted, 0)
	r.counted += added
	if err := r.memory.take(added * versionCost); err != nil {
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
			if failed, ok := errors.AsType[*failure](err); ok {
				it.failure = err
				// The text counts three times, because the report and its JSON copy it.
				return r.memory.take(3 * (len(failed.text) + len(mv.Path) + len(mv.Version)))
			}
			return err
		})
	}

	err := g.Wait()
	return cmp.Or(context.Cause(parent), err)
}
