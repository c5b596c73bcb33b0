package mirror_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
	"modmirror/mirror/upstream/git"
	"modmirror/mirror/upstream/git/gittest"
)

// Two nodes fetch a tag at the same time from two mirrors of a repository. All nodes serve the
// info, go.mod and zip of one of them. There is an alarm only if the mirrors differ.
func TestPrivateFromTwoGitMirrors(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	for wantAlarms, texts := range [][2]string{{"same", "same"}, {"first", "second"}} {
		var sources []fetch.Upstream
		commits := map[string]string{}
		for _, text := range texts {
			h := gittest.New(t)
			h.Create("team/secret", gittest.Commit{Files: map[string]string{"go.mod": "module " + rig.SecretV.Path + " // " + text, text + ".go": ""}, Tags: []string{"v1.0.0"}})
			commits[text] = h.Git("team/secret", nil, "rev-parse", "main")
			sources = append(sources, openGit(t, h))
		}
		c := rig.NewPrivateCluster(t, func(cf *rig.Setup) {
			if len(sources) > 0 {
				cf.Upstream, sources = sources[0], sources[1:]
			}
		})
		c.Owner = func(_ module.Version, asker int) int { return asker }

		var once [3]sync.Once
		meet := make(chan bool)
		c.Set(func() {
			c.Before = func(from int, _ artifact.Publication) {
				once[from].Do(func() {
					select {
					case meet <- true:
					case <-meet:
					case <-t.Context().Done():
					}
				})
			}
		})
		var both sync.WaitGroup
		var zips [2]string
		for i := range zips {
			both.Go(func() { zips[i] = c.Nodes[i].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body })
		}
		both.Wait()
		if zips[0] != zips[1] {
			t.Errorf("%s: the nodes serve different zips", texts)
		}
		_, winner, _ := strings.Cut(c.Nodes[0].Want(rig.SecretPath+"v1.0.0.mod", 200, "// ").Body, "// ")
		alarms := 0.0
		for _, n := range c.Nodes {
			n.Want(rig.SecretPath+"v1.0.0.info", 200, commits[winner])
			n.Want(rig.SecretPath+"v1.0.0.mod", 200, winner)
			n.Want(rig.SecretPath+"v1.0.0.zip", 200, winner+".go")
			alarms += n.MetricNow("verification_failures_total")
		}
		if int(alarms) != wantAlarms {
			t.Errorf("%s: %v alarms, want %d", texts, alarms, wantAlarms)
		}
	}
}

// openGit returns a source for the modules corp.example/team/* from h.
func openGit(t *testing.T, h *gittest.Host) fetch.Upstream {
	clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: h.Env()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(clones.Close)

	repositories := upstream.Repositories{Match: "corp.example/team/*", URL: "file://" + h.Dir + "/{path}"}
	source, err := upstream.OpenGit(repositories, clones, upstream.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return source
}

// newGitCluster starts three mirrors with the modules corp.example/team/* from h. Node 0 has the
// clones.
func newGitCluster(t *testing.T, h *gittest.Host) *rig.Cluster {
	entries, err := private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true, Kind: private.FromGit})
	if err != nil {
		t.Fatal(err)
	}
	return rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.Upstream, cf.Private, cf.StaleWait = openGit(t, h), entries, time.Minute })
}

func TestBranchWaitsForADamagedDirectory(t *testing.T) {
	if testing.Short() {
		t.Skip("runs git many times")
	}

	t.Parallel()
	h := gittest.New(t)
	h.Create("team/secret", gittest.Commit{Files: map[string]string{"a.go": ""}, Tags: []string{"v1.0.0"}})
	entries, err := private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true,
		Kind: private.FromGit})
	if err != nil {
		t.Fatal(err)
	}

	synctest.Test(t, func(t *testing.T) {
		b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) {
			c.Upstream, c.Private, c.Access = openGit(t, h), entries, rig.Doors{}
			c.Retry = retry.Loop{Window: retry.DefaultWindow}
		})
		wantOK := func(file string) {
			got := httptest.NewRecorder()
			b.ServeHTTP(got, httptest.NewRequest("GET", rig.SecretPath+file, nil))
			if got.Code != 200 || got.Header().Get(artifact.StaleHeader) != "" {
				t.Fatalf("GET %s = %d %q, want a fresh response", file, got.Code, got.Body)
			}
		}
		rename := func(from, to string) {
			dir := filepath.Join(h.Dir, "team/secret")
			if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
				t.Error(err)
			}
		}
		wantOK("main.info")
		wantOK("v1.0.0.zip")

		time.Sleep(time.Hour)
		rename("HEAD", "lost")
		time.AfterFunc(10*time.Second, func() { rename("lost", "HEAD") })
		wantOK("main.info")

		time.Sleep(time.Hour)
		rename("HEAD", "lost")
		for _, want := range []time.Duration{retry.DefaultWindow, 0} {
			start := time.Now()
			b.Want(rig.SecretPath+"main.info", 503, "pin v1.0.0")
			if got := time.Since(start).Round(time.Second); got != want {
				t.Errorf("the branch failed after %v, want %v", got, want)
			}
		}
	})
}

// If a version can have no zip, its other artifacts are still served, whichever node and artifact
// is requested first.
func TestVersionWithoutZip(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("team/secret", gittest.Commit{Files: map[string]string{"08:15.log": ""}, Tags: []string{"v1.0.0", "v1.1.0", "v1.2.0"}})
	c := newGitCluster(t, h)
	c.Nodes[0].Want(rig.SecretPath+"v1.0.0.info", 200, "v1.0.0")
	c.Nodes[1].Want(rig.SecretPath+"v1.1.0.mod", 200, "module ")
	c.Nodes[2].Want(rig.SecretPath+"v1.2.0.zip", 404, "08:15.log")
	for _, n := range c.Nodes {
		for _, v := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
			n.Want(rig.SecretPath+v+".zip", 404, "use another version")
			n.Want(rig.SecretPath+v+".mod", 200, "module ")
			n.Want(rig.SecretPath+v+".info", 200, v)
		}
	}
}

// One node gets the push event and another has the clone. The third node is up to date, too.
func TestPushEvent(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	h := gittest.New(t)
	h.Create("team/secret", gittest.Commit{Tags: []string{"v1.0.0"}}, gittest.Commit{})
	c := newGitCluster(t, h)
	c.Nodes[0].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
	for _, n := range c.Nodes {
		n.Want(rig.SecretPath+"list", 200, "v1.0.0")
		n.Want(rig.SecretPath+"v1.1.0.info", 404, "unknown revision")
		n.Want(rig.SecretPath+"main.info", 200, "v1.0.1-0.")
		n.Want("/"+rig.SecretV.Path+"/@latest", 200, "v1.0.1-0.") // the newest commit
	}
	h.Git("team/secret", nil, "tag", "v1.1.0", "main")
	fetch.NewImporter(c.Nodes[1].Parts.Fetcher, c.Nodes[1].Traffic.Answered).Pushed(t.Context(), rig.SecretV.Path)
	for _, n := range slices.Backward(c.Nodes) {
		n.Want(rig.SecretPath+"list", 200, "v1.1.0")
		n.Want(rig.SecretPath+"main.info", 200, `"v1.1.0"`)
		n.Want(rig.SecretPath+"v1.1.0.info", 200, `"v1.1.0"`)
	}
}

// lateSource has not seen a push when its first requests begin, and responds to them late.
type lateSource struct {
	fetch.Upstream
	missingUntil atomic.Pointer[time.Time]
}

func (s *lateSource) Open(mv module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		if until := s.missingUntil.Load(); until != nil && time.Now().Before(*until) {
			time.Sleep(time.Until(*until))
			return artifact.NotExist("unknown revision")
		}
		return s.Upstream.Open(mv).Fetch(ctx, k, nil, accept)
	})
}

func TestPushedTagIsFoundDespiteAnEarlierFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &lateSource{}
		g := rig.New(t, func(c *rig.Setup) {
			c.Private, _ = private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true, Kind: private.FromGit})
			source.Upstream, c.Upstream = c.Upstream, source
		})
		g.Up.Add(rig.SecretV.Path + "@v1.6.0\n-- a.go --\n")

		source.missingUntil.Store(new(time.Now().Add(time.Second)))
		var early sync.WaitGroup
		early.Go(func() { g.Want(rig.SecretPath+"v1.6.0.zip", 404, "unknown revision") })
		synctest.Wait()

		g.Want(rig.SecretPath+"v1.6.0.zip", 200, "PK")
		early.Wait()
	})
}

// agedSource is a source whose answers come from a cache.
type agedSource struct {
	fetch.Upstream
	age   time.Duration
	asked atomic.Int32
}

func (s *agedSource) Ask(_ context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op != artifact.OpList {
		return artifact.Reply{Info: artifact.RevInfo{Version: "v1.0.0"}, AsOf: time.Now()}, nil
	}
	return artifact.Reply{Versions: []string{fmt.Sprintf("v1.%d.0", s.asked.Add(1))}, AsOf: time.Now().Add(-s.age)}, nil
}

// The time of a list counts from when its source read the tags, and no older list is served.
func TestAgeOfListFromGit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) {
			c.Private, _ = private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true, Kind: private.FromGit})
			c.Upstream, c.ListTTL, c.StaleWait = &agedSource{Upstream: c.Upstream, age: time.Hour}, time.Hour, time.Minute
		})
		g.Want(rig.SecretPath+"list", 200, "v1.1.0")
		g.Want(rig.SecretPath+"list", 200, "v1.2.0")
	})
}
