package git

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

func TestOnlyABuildSharesAListing(t *testing.T) {
	// "a1" is the module a at commit 1. Requests with a comma between them overlap, and a duration is
	// a pause. A star marks the requests that may use a listing from before their arrival.
	for name, steps := range map[string]string{
		"a parallel build":                "a1,b2*,c3*,d4* e5*,f6* g7*",
		"a build on two cores":            "a1,b2 c3*,d4*",
		"many versions of one module":     "a1,a2*,a3*",
		"a release, module by module":     "a1 b1 c1* d1*",
		"old tags, module by module":      "a1 b2 c3 d4 e5 f6*",
		"a build at a distant edge":       "a1,b1*,c1* 900ms d1,e1* 1100ms f1*",
		"two jobs":                        "a1,b1",
		"single downloads":                "a1 b1 a2 b2 a3 b3 a4 b4",
		"a tag just after a build":        "a1,b1*,c1* d1*,e1* 200ms f1",
		"a tag after a small build":       "a1,b1*,c1* 1500ms d1",
		"tags long after a build":         "a1,b1*,c1* 3s d1 e1",
		"a build that stalls once":        "a1 b1 c1* 500ms d1 e1*",
		"a tag that has failed the build": "a1,b1*,c1* c1",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { playBurst(t, steps) })
		})
	}
}

func playBurst(t *testing.T, steps string) {
	var b burst
	for step := range strings.FieldsSeq(steps) {
		if pause, err := time.ParseDuration(step); err == nil {
			time.Sleep(pause)
			continue
		}

		var wave sync.WaitGroup
		for request := range strings.SplitSeq(step, ",") {
			time.Sleep(time.Millisecond)
			arrived := time.Now()
			b.join(module.Version{Path: request[:1], Version: request[1:2]}, request[1:2], arrived)
			wave.Go(func() {
				got, want := b.awaitBuild(t.Context(), arrived).Before(arrived), strings.HasSuffix(request, "*")
				if got != want {
					t.Errorf("%s accepts an earlier listing: %t, want %t", request, got, want)
				}
			})
		}
		wave.Wait()

		for range strings.SplitSeq(step, ",") {
			b.leave()
		}
	}
}

const monorepo = "git.example.test/oss/app"

func nestedModule(i int) module.Version {
	return module.Version{Path: fmt.Sprint(monorepo, "/m", i), Version: "v1.0.0"}
}

// newMonorepo returns a host with n modules, each released by a commit of its own.
func newMonorepo(t *testing.T, n int, delay time.Duration) (*gittest.Host, *gittest.Traffic) {
	var commits []gittest.Commit
	for i := range n {
		files := map[string]string{fmt.Sprintf("m%d/go.mod", i): "module " + nestedModule(i).Path, "cmd/x/x.go": ""}
		commits = append(commits, gittest.Commit{Files: files, Tags: []string{fmt.Sprintf("m%d/v1.0.0", i)}})
	}

	h := gittest.New(t)
	h.Create("oss/app", commits...)
	return h, h.Watch("oss/app", delay)
}

func monorepoSource(t *testing.T, h *gittest.Host) *Source {
	return hosted(t, h, "https://git.example.test", SSH{}, func(c *Config) { c.FillAfter = time.Hour })
}

func TestBuildSharesRefsForFiveSeconds(t *testing.T) {
	t.Parallel()
	h, traffic := newMonorepo(t, 6, 0)

	synctest.Test(t, func(t *testing.T) {
		s := monorepoSource(t, h)
		s.tickOnArrival()
		wantListings := func(what string, i int, want int32) {
			t.Helper()
			_, err := s.Info(t.Context(), nestedModule(i))
			if got := traffic.Listings.Swap(0); err != nil || got != want {
				t.Errorf("%s: %d listings, %v, want %d", what, got, err, want)
			}
		}

		h.Git("oss/app", nil, "tag", "--delete", "m4/v1.0.0")
		h.Git("oss/app", nil, "tag", "--force", "m5/v1.0.0", "m0/v1.0.0") // that commit lacks the module
		wantListings("the first tag", 0, 1)

		// One request of this build has been running for a minute.
		b := &s.only().refs.burst
		b.resume()
		b.since = b.since.Add(-time.Minute)

		time.Sleep(time.Millisecond)
		wantListings("the second tag", 1, 1)
		time.Sleep(time.Second)
		wantListings("the third tag", 2, 0)
		time.Sleep(4 * time.Second)
		wantListings("a tag after 5 s", 3, 1)

		for what, i := range map[string]int{"a tag that was missing": 4, "a tag that was invalid": 5} {
			h.Git("oss/app", nil, "tag", "--force", fmt.Sprintf("m%d/v1.0.0", i), "main")
			time.Sleep(time.Millisecond)
			wantListings(what, i, 1)
		}
	})
}

func TestManyOldTagsFetchTheHistory(t *testing.T) {
	t.Parallel()
	const modules = longStreak + 3

	for name, c := range map[string]struct {
		prepare     func(*testing.T, *Source)
		wantFetches int32
	}{
		"a small history": {func(*testing.T, *Source) {}, longStreak + 1},
		"an endless history": {func(t *testing.T, s *Source) {
			s.onFetch(t, "--unshallow", "exec sleep 600")
		}, modules},
		"a history that is known to be endless": {func(t *testing.T, s *Source) {
			if _, err := s.Versions(t.Context(), nestedModule(0).Path); err != nil {
				t.Fatal(err)
			}
			s.only().streak.failures = maxPrefetches
		}, modules},
		"a removed version": {func(_ *testing.T, s *Source) {
			s.clones.config.Removals = func(context.Context) ([]artifact.Removal, error) {
				return []artifact.Removal{{Module: module.Version{Path: monorepo, Version: "v0.1.0"}}}, nil
			}
		}, modules},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, traffic := newMonorepo(t, modules, 200*time.Millisecond)
			s := monorepoSource(t, h)
			s.assumeStored()
			c.prepare(t, s)

			for i := range modules {
				if _, err := s.Info(t.Context(), nestedModule(i)); err != nil {
					t.Fatal(err)
				}
			}
			if got := traffic.Commands.Load() - traffic.Listings.Load(); got != c.wantFetches {
				t.Errorf("%d fetches, want %d", got, c.wantFetches)
			}
		})
	}
}

func TestPackageDirectoriesOfAStoredVersionShareAListing(t *testing.T) {
	t.Parallel()
	h, traffic := newMonorepo(t, 1, 0)
	for _, args := range []string{"tag v1.0.0 main", "tag v2.0.0 main", "tag --delete m0/v1.0.0"} {
		h.Git("oss/app", nil, strings.Fields(args)...)
	}

	synctest.Test(t, func(t *testing.T) {
		s := monorepoSource(t, h)
		catalog := useCatalog(s)
		s.tickOnArrival()
		catalog.store(t, s, module.Version{Path: monorepo, Version: "v1.0.0"})
		catalog.store(t, s, module.Version{Path: monorepo, Version: "v2.0.0+incompatible"})
		hash := h.Git("oss/app", nil, "rev-parse", "--short=12", "main")

		for query, want := range map[string]int32{
			"cmd@v1.0.0": 0, "cmd/x@v1.0.0": 0, "cmd/x@v2.0.0": 0,
			"cmd/x@" + hash: 0, "cmd/x@v0.0.0-20231114221320-" + hash: 0,
			// A push may just have released these.
			"m0@v1.0.0": 1, "new@v1.0.0": 1, "cmd/x@v1.1.0": 1, "cmd/x@main": 1,
		} {
			path, version, _ := strings.Cut(monorepo+"/"+query, "@")
			traffic.Listings.Store(0)
			time.Sleep(time.Millisecond)

			var err error
			if mv := (module.Version{Path: path, Version: version}); artifact.IsCanonical(mv) {
				_, err = s.Info(t.Context(), mv)
			} else {
				_, err = s.Query(t.Context(), path, version)
			}
			if got := traffic.Listings.Load(); !artifact.IsAbsent(err) || got != want {
				t.Errorf("%s: %d listings, %v, want %d and not found", query, got, err, want)
			}
		}
	})
}
