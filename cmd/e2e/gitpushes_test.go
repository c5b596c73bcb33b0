//go:build long

package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

var pushSeeds = flag.Uint64("pushes.seeds", 1, "the number of seeds of TestPushedTagsAreThoseOfDirect")

const (
	pushHost = "git.example.test"
	pushRepo = "shop/app"
)

// A developer pushes, moves and deletes tags, and runs the go command right after each change. Any
// node gives the result of GOPROXY=direct, except that a stored version keeps its content.
func TestPushedTagsAreThoseOfDirect(t *testing.T) {
	t.Parallel()

	for seed := range *pushSeeds {
		t.Run(fmt.Sprint("seed", seed+1), func(t *testing.T) {
			t.Parallel()
			w := newPushWorld(t, seed+1)

			for range 6 {
				// The mirror sees the first tag when it looks for the second one.
				corrected, other := w.someTag(), w.someTag()
				w.change(corrected)
				w.change(other)
				w.compareDownload(other)

				w.change(corrected)
				w.compareDownload(corrected)
			}

			for _, dir := range []string{"", "sub/"} {
				w.compareVersions(dir)
			}
		})
	}
}

// pushWorld is a repository with two modules, and a cluster with the default cache settings.
type pushWorld struct {
	*harness.Company
	git     *gittest.Host
	rand    *rand.Rand
	commits []string
	tags    map[string]bool
	stored  map[module.Version]string // the hashes of the first download
}

func newPushWorld(t *testing.T, seed uint64) *pushWorld {
	w := &pushWorld{Company: harness.NewCompany(t, 3), git: gittest.New(t), rand: rand.New(rand.NewPCG(seed, 0)),
		tags: map[string]bool{}, stored: map[module.Version]string{}}

	commits := make([]gittest.Commit, 8)
	for i := range commits {
		commits[i].Files = map[string]string{
			"go.mod":     fmt.Sprintf("module %s // %d\n", taggedAs("").Path, i),
			"sub/go.mod": fmt.Sprintf("module %s // %d\n", taggedAs("sub/").Path, i),
		}
	}
	w.git.Create(pushRepo, commits...)
	w.commits = strings.Fields(w.git.Git(pushRepo, nil, "rev-list", "main"))

	entry := fmt.Sprintf("{match: %s/*/*, git: 'file://%s/{path}', read: anyone}", pushHost, w.git.Dir)
	w.Source = []string{"--upstream", w.Upstream.URL(), "--sumdb", w.DB.Key(), "--retry-for=35s", w.PrivateFlag(entry)}
	w.StartNodes(w.Nodes...)
	w.WaitStatus(w.Nodes[0].Process, zipAt(w.AddPrivate("open/first")), http.StatusOK)
	return w
}

func taggedAs(tag string) module.Version {
	dir, version := path.Split(tag)
	return module.Version{Path: path.Join(pushHost, pushRepo, dir), Version: version}
}

func (w *pushWorld) someTag() string {
	return fmt.Sprintf("%sv1.%d.0", oneOf(w.rand, "", "sub/"), w.rand.IntN(8))
}

// change pushes a tag that does not exist, and moves or deletes one that does.
func (w *pushWorld) change(tag string) {
	args := []string{oneOf(w.rand, "--force", "-fam release"), tag, oneOf(w.rand, w.commits...)}
	w.tags[tag] = !w.tags[tag] || w.rand.IntN(2) == 0
	if !w.tags[tag] {
		args = []string{"--delete", tag}
	}

	w.T.Log("git tag", args)
	w.git.Git(pushRepo, nil, append([]string{"-c", "user.name=a", "-c", "user.email=a@example.com", "tag"}, args...)...)
}

// pushResult has the fields of go list and go mod download that the test compares.
type pushResult struct {
	Version, Sum, Error string
	Versions            []string
}

// runGo runs the go command with an empty module cache.
func (w *pushWorld) runGo(proxy string, args ...string) (r pushResult) {
	cmd := exec.CommandContext(w.T.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = w.T.TempDir(), w.T.Output()
	cmd.Env = slices.Concat(w.Env(), w.git.Env(),
		[]string{"GOPROXY=" + proxy, "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOPATH=" + cmd.Dir,
			"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=maintenance.auto", "GIT_CONFIG_VALUE_0=false"})

	out, runErr := cmd.Output()
	if err := json.Unmarshal(out, &r); err != nil {
		r.Error = fmt.Sprint(runErr, err)
	}
	return r
}

func (w *pushWorld) compareDownload(tag string) {
	mv := taggedAs(tag)
	args := []string{"mod", "download", "-json", mv.String()}
	got := w.runGo(oneOf(w.rand, w.Nodes...).URL, args...)

	want := pushResult{Sum: w.stored[mv]}
	if want.Sum == "" {
		want = w.runGo("direct", args...)
	}

	const missing = "unknown revision"
	if got.Sum != want.Sum || strings.Contains(got.Error, missing) != strings.Contains(want.Error, missing) {
		w.T.Fatalf("download of %s = %+v, want %+v", mv, got, want)
	}
	if got.Sum != "" {
		w.stored[mv] = got.Sum
	}
}

// compareVersions corrects a typo in the highest tag, which is already stored and listed.
func (w *pushWorld) compareVersions(dir string) {
	modulePath := taggedAs(dir).Path
	w.change(dir + "v1.90.0")
	w.WantStatus(w.Nodes[0].Process, modAt(taggedAs(dir+"v1.90.0")), http.StatusOK)
	for _, n := range w.Nodes {
		w.WantStatus(n.Process, "/"+modulePath+"/@v/list", http.StatusOK)
	}
	w.git.Git(pushRepo, nil, "tag", "--delete", dir+"v1.90.0")
	w.change(dir + "v1.9.0")

	args := []string{"list", "-m", "-json", "-versions", modulePath + "@latest"}
	want := w.runGo("direct", args...)

	for _, n := range w.Nodes {
		var list string
		w.WaitWithin(30*time.Second, "the list, before a public one would expire", func() bool {
			_, list = w.Get(n.Process, "/"+modulePath+"/@v/list")
			return slices.Equal(strings.Fields(list), want.Versions)
		}, func() string { return fmt.Sprintf("got %q, want %q", list, want.Versions) })

		if got := w.runGo(n.URL, args...); got.Version != want.Version {
			w.T.Errorf("%s@latest = %+v, want %s", modulePath, got, want.Version)
		}
	}
}
