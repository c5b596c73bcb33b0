package git

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"

	"github.com/rogpeppe/go-internal/diff"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
)

var updateTable = flag.Bool("table.update", false, "rewrite "+tableFile)

const (
	tableFile   = "testdata/listings.txt"
	tableLegend = `When a private repository's refs are listed, with the default settings.
To record it again: go test ./mirror/upstream/git -run TestListingTable -table.update

Each section is a sequence of steps, and each row a request, or several parallel ones. A row has the
number of listings, and then the commit and the wait of each request. A listing takes 0.2s.

The repository has the commits 1 to 3, and the modules a to f. At first, main and the tag of each
module are at commit 1, and the last listing is an hour old. The steps are:

  a        request the version of module a; z has no tag
  main     request that branch; Main uses another spelling of the URL
  latest   request @latest of module a
  a=2      push the tag of a, or the branch main, to commit 2; a=0 deletes it
  2s       pause
  stored   all versions get a record
  webhook  the host reports a push
  slow     listings take 6s from now on
  down     listings fail, until "up"
`
)

// A parallel build begins with cached refs. Otherwise one listing would wake its requests at the same
// instant, in a random order.
var tableSequences = []string{
	"a branch follows within seconds: main main=2 1s main 4s main",
	"a list follows within seconds: latest a=2 1s latest 5s latest",
	"a webhook ends the delay: main main=2 webhook main a=2 webhook latest",
	"parallel clients share a listing: main,main,latest,main",
	"a corrected tag: latest a=2 a a=3 a",
	"a tag that was missing: a=0 a a=2 a",
	"stored versions: stored a b 50s c 20s d",
	"a parallel build: main a,b,c d=2 d,e,f",
	"a release, module by module: a b c d e f",
	"old tags, module by module: b=2 c=3 a b c d e f",
	"a tag just after a build: main a,b,c d=2 1s d",
	"a tag that is pushed during a build: d=0 main a,b,c d=2 d",
	"a long build: main a,b,c 1900ms d 1900ms e 1900ms f 1900ms a",
	"a client that polls for a version: z z z z z 10s z",
	"many such clients: z,z,z,z z,z,z,z",
	"a slow host: slow main main latest 5s main",
	"a build at a slow host: slow main a,b,c d,e,f",
	"a failure is shared, but not cached: down main,main,latest main up main=2 main",
	"cached refs outlast a failure: main down z main 5s main",
	"each spelling has its own listing: main main=2 Main main",
}

func TestListingTable(t *testing.T) {
	if testing.Short() {
		t.Skip("runs git many times")
	}
	t.Parallel()

	got := bytes.NewBufferString(tableLegend)
	synctest.Test(t, func(t *testing.T) {
		w := newListingWorld(t)
		for _, sequence := range tableSequences {
			name, steps, _ := strings.Cut(sequence, ": ")
			fmt.Fprintf(got, "\n== %s\n", name)

			columns := tabwriter.NewWriter(got, 0, 0, 2, ' ', 0)
			w.reset()
			for step := range strings.FieldsSeq(steps) {
				fmt.Fprint(columns, step, w.play(step))
			}
			columns.Flush()
		}
	})

	if *updateTable {
		if err := os.WriteFile(tableFile, got.Bytes(), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(tableFile)
	if err != nil {
		t.Fatal(err)
	}
	if d := diff.Diff(tableFile, want, "got", got.Bytes()); d != nil {
		t.Errorf("the table has changed:\n%s", d)
	}
}

const tableRepo = "github.com/acme/app"

// listingWorld is a source with a real repository. The fake clock stands still while git runs.
type listingWorld struct {
	*rig
	s       *Source
	commits map[string]string // by number
	pushed  []string

	listings           atomic.Int32
	stored, slow, down atomic.Bool
}

func newListingWorld(t *testing.T) *listingWorld {
	w := &listingWorld{rig: newRig(t), pushed: strings.Fields("a b c d e f main")}
	w.commits = map[string]string{"0": strings.Repeat("0", sha1HexLen)}

	files := ""
	for _, name := range "abcdef" {
		files += fmt.Sprintf("%c/go.mod: module %s/%[1]c\n", name, tableRepo)
	}
	for _, n := range []string{"1", "2", "3"} {
		w.commits[n] = w.commit("acme/app", files, "v1.0."+n)
	}
	if err := os.Symlink("app", w.dir+"/acme/App"); err != nil && !errors.Is(err, os.ErrExist) {
		t.Fatal(err)
	}

	w.s = w.source(func(c *Config) {
		c.ListTTL, c.ListEvery = artifact.SourceLag, time.Second
		c.Stored = func(context.Context, module.Version) []byte {
			if w.stored.Load() {
				return []byte("{}")
			}
			return nil
		}
	})
	w.s.tickOnArrival()
	t.Cleanup(w.s.Close)

	// With all commits in the clone, only listings need the credential.
	for _, tag := range []string{"v1.0.1", "v1.0.2", "v1.0.3"} {
		if _, err := w.s.Query(t.Context(), tableRepo, tag); err != nil {
			t.Fatal(err)
		}
	}
	w.s.login.read = w.beforeListing
	return w
}

// tickOnArrival lets the fake clock advance between the arrival of a request for a version and its
// listing, as a real clock does.
func (s *Source) tickOnArrival() {
	stored := s.clones.config.Stored
	s.clones.config.Stored = func(ctx context.Context, mv module.Version) []byte {
		time.Sleep(time.Microsecond)
		if stored == nil {
			return nil
		}
		return stored(ctx, mv)
	}
}

func (w *listingWorld) beforeListing(context.Context) (credential.Login, error) {
	w.listings.Add(1)
	if w.slow.Load() {
		time.Sleep(6 * time.Second)
	} else {
		time.Sleep(200 * time.Millisecond)
	}

	if w.down.Load() {
		return credential.Login{}, errors.New("down")
	}
	return credential.Login{}, nil
}

func (w *listingWorld) reset() {
	for _, name := range w.pushed {
		w.push(name, "1")
	}
	w.pushed = nil
	w.stored.Store(false)
	w.slow.Store(false)
	w.down.Store(false)

	time.Sleep(time.Hour)
	w.request("main")
	time.Sleep(time.Hour)
}

func (w *listingWorld) push(name, commit string) {
	ref := "refs/tags/" + name + "/v1.0.0"
	if name == "main" {
		ref = "refs/heads/main"
	}
	w.git("acme/app", "update-ref", ref, w.commits[commit])
	w.pushed = append(w.pushed, name)
}

// play carries out a step, and returns the text that follows it in the table.
func (w *listingWorld) play(step string) string {
	name, commit, isPush := strings.Cut(step, "=")
	pause, _ := time.ParseDuration(step)

	switch {
	case isPush:
		w.push(name, commit)
	case pause > 0:
		time.Sleep(pause)
	case step == "stored":
		w.stored.Store(true)
	case step == "slow":
		w.slow.Store(true)
	case step == "down", step == "up":
		w.down.Store(step == "down")
	case step == "webhook":
		w.s.Pushed(tableRepo)
	default:
		return w.measure(strings.Split(step, ","))
	}
	return " "
}

func (w *listingWorld) measure(requests []string) string {
	w.listings.Store(0)
	results := make([]string, len(requests))

	var wave sync.WaitGroup
	for i, request := range requests {
		time.Sleep(time.Millisecond)
		wave.Go(func() {
			start := time.Now()
			commit := w.request(request)
			results[i] = fmt.Sprintf("%s %.1fs", commit, time.Since(start).Seconds())
		})
	}
	wave.Wait()

	return fmt.Sprintf(":\t%d\t| %s\n", w.listings.Load(), strings.Join(results, ", "))
}

// request returns the number of the commit that a request gets, or the kind of its error.
func (w *listingWorld) request(name string) string {
	var b []byte
	var err error
	switch ctx := w.t.Context(); name {
	case "Main":
		b, err = w.s.Query(ctx, "github.com/acme/App", "main")
	case "main":
		b, err = w.s.Query(ctx, tableRepo, "main")
	case "latest":
		b, err = w.s.Latest(ctx, tableRepo+"/a")
	default:
		b, err = w.s.Info(ctx, module.Version{Path: tableRepo + "/" + name, Version: "v1.0.0"})
	}

	for number, hash := range w.commits {
		if bytes.Contains(b, []byte(hash)) {
			return "#" + number
		}
	}
	if artifact.IsAbsent(err) {
		return "missing"
	}
	return "failure"
}
