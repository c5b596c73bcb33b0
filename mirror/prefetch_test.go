package mirror_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/prefetch"
	"modmirror/mirror/mirrortest/rig"
)

// graph adds modules a to e of example.com, each with the go version and the requirements given as
// "a 1.16: b c".
func graph(g *rig.Rig, lines ...string) {
	for _, line := range lines {
		head, requires, _ := strings.Cut(line, ":")
		name, version, _ := strings.Cut(head, " ")
		mod := fmt.Sprintf("module example.com/%s\n", name)
		if version != "" {
			mod += "\ngo " + version + "\n"
		}
		for r := range strings.FieldsSeq(requires) {
			mod += "\nrequire example.com/" + r + " v1.0.0\n"
		}
		g.Add(fmt.Sprintf("example.com/%s@v1.0.0\n-- go.mod --\n%s-- x.go --\npackage x\n", name, mod))
	}
}

func modFile(mv module.Version) prefetch.File { return prefetch.File{Module: mv, Kind: artifact.Mod} }

// wantPrefetched checks that the upstream was asked once for the go.mod of each name.
func wantPrefetched(g *rig.Rig, names ...string) {
	g.T.Helper()
	for _, name := range names {
		g.WantAsked(rig.ModPath(name), 1)
	}
}

func TestLookAheadFollowsVersionSelection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		graph(g, "old 1.16: b", "b 1.16: c", "c: d", "d 1.21: x", "x:", "new 1.17: e", "e 1.16: f", "f:")
		g.Want(rig.ModPath("old"), 200, "")
		wantPrefetched(g, "b", "c", "d", "x") // below a go.mod older than go 1.17, nothing is pruned
		g.Want(rig.ModPath("new"), 200, "")
		synctest.Wait()
		for _, name := range []string{"e", "f"} {
			if n := g.Up.Count(rig.ModPath(name)); n != 0 {
				t.Errorf("%s was fetched %d times; the go command does not read it", name, n)
			}
		}
		g.Want(rig.ModPath("b"), 200, "example.com/b")
		g.Want(rig.ModPath("c"), 200, "example.com/c")
		wantPrefetched(g, "e") // a client that loads a graph probably has it in its own go.mod
		for _, name := range []string{"old", "b", "c", "d", "new"} {
			if n := g.Up.Count(rig.ModPath(name)); n != 1 {
				t.Errorf("%s was fetched %d times, want once", name, n)
			}
		}
		for end, want := range map[string]float64{"fetched": 5, "useful": 2, "useless": 0, "failed": 0, "dropped": 0} {
			if got := g.Metric("look_ahead_total", end); got != want {
				t.Errorf("look-aheads that were %s: %v, want %v", end, got, want)
			}
		}
	})
}

func TestLookAheadNeverFetchesMoreThanGoMods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		graph(g, "old 1.16: b", "b 1.21:")
		g.Want(rig.ModPath("old"), 200, "")
		wantPrefetched(g, "b")
		for _, r := range g.Up.Requests() {
			if strings.Contains(r.Path, "/b/") && !strings.HasSuffix(r.Path, ".mod") {
				t.Errorf("looked ahead for %s", r.Path)
			}
		}
	})
}

// Infos are fetched ahead once a client walks the build list, and zips only once it asks for zips.
func TestLookAheadFollowsTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		graph(g, "a 1.21: b c d e f", "b 1.21:", "c 1.21:", "d 1.21:", "e 1.21:", "f 1.21:")
		g.Want(rig.ModPath("a"), 200, "")
		path := func(name rune, ext string) string { return strings.TrimSuffix(rig.ModPath(string(name)), "mod") + ext }
		for _, ext := range []string{"info", "zip"} {
			for i, name := range "abcdef" {
				synctest.Wait()
				if got, want := g.Up.Count(path('f', ext)), i/3; got != want {
					t.Errorf("after %d requests, the last %s was fetched %d times, want %d", i, ext, got, want)
				}
				g.Want(path(name, ext), 200, "")
			}
		}
		if fetched, useful := g.Metric("look_ahead_total", "fetched"), g.Metric("look_ahead_total", "useful"); fetched != 6 || useful != 6 {
			t.Errorf("%v files were fetched ahead, %v were useful; want 6 and 6", fetched, useful)
		}
	})
}

func TestLookAheadPassesTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		graph(g, "old 1.16: bad gone")
		bad := g.Add("example.com/bad@v1.0.0\n-- go.mod --\nmodule example.com/bad\n-- x.go --\npackage x\n")
		g.Up.Tamper(bad, artifact.Mod, func(b []byte) []byte { return append(b, "\nrequire example.com/b v1.0.0\n"...) })
		g.Want(rig.ModPath("old"), 200, "")
		g.WantAsked(rig.ModPath("bad"), 2) // once during the lookup, and again after the mismatch
		if got := g.Metric("look_ahead_total", "failed"); got != 2 {
			t.Errorf("failed look-aheads: %v, want 2", got)
		}
		if n := g.Up.Count(rig.ModPath("b")); n != 0 {
			t.Errorf("a requirement of a refused go.mod was fetched %d times", n)
		}
		g.Up.Heal()
		g.Want(rig.ModPath("bad"), 200, "module example.com/bad") // an error of a look-ahead is not remembered
	})
}

func TestLookAheadKeepsPrivateNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.Private = private.Refused("example.com/Secret") })
		graph(g, "old 1.16: Secret/b", "Secret/b 1.16:")
		g.Want(rig.ModPath("old"), 200, "")
		synctest.Wait()
		for _, r := range g.Up.Requests() {
			if strings.Contains(strings.ToLower(r.Path), "secret") {
				t.Errorf("the upstream was asked for %s", r.Path)
			}
		}
	})
}

func TestLookAheadCanBeTurnedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead)
		graph(g, "old 1.16: b", "b 1.21:")
		g.Want(rig.ModPath("old"), 200, "")
		if synctest.Wait(); g.Up.Count(rig.ModPath("b")) != 0 {
			t.Error("looked ahead although it is turned off")
		}
	})
}

// A client's fetch goes on at once while all prefetch slots are stalled.
func TestLookAheadIsInNobodysWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		const aheadPlaces = 16 // as in package prefetch
		var names []string
		for i := range 3 * aheadPlaces {
			names = append(names, fmt.Sprintf("slow%d", i))
		}
		for _, name := range names {
			graph(g, name+" 1.21:")
		}
		graph(g, "old 1.16: "+strings.Join(names, " "), "other 1.16:")
		for _, m := range g.Up.Versions() {
			if strings.Contains(m.Path, "slow") && m.Path != "example.com/"+names[len(names)-1] {
				g.Up.Stall(m, artifact.Mod, -1)
			}
		}
		g.Want(rig.ModPath("old"), 200, "")
		wantPrefetched(g, names[:aheadPlaces]...)
		g.Want(rig.ModPath("other"), 200, "")
		last := names[len(names)-1] // its prefetch waits for a slot, but a client's request does not
		g.Want(rig.ModPath(last), 200, "example.com/"+last)
		asked := 0
		for _, name := range names {
			asked += g.Up.Count(rig.ModPath(name))
		}
		if asked != aheadPlaces+1 {
			t.Errorf("%d were asked for at a time, want %d and the client's own", asked, aheadPlaces)
		}
		g.Up.Release()
		synctest.Wait()
	})
}

// A requirement that no request could name is not prefetched.
func TestLookAheadAsksForPublicHostsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/old@v1.0.0\n-- go.mod --\nmodule example.com/old\n\nrequire 169.254.169.254/latest v1.0.0\nrequire 127.0.0.1/x v1.0.0\nrequire a.localhost/x v1.0.0\nrequire 0x7f.1/x v1.0.0\n-- x.go --\npackage x\n")
		g.Want(rig.ModPath("old"), 200, "")
		synctest.Wait()
		for _, m := range g.Sums.Asked() {
			if m.Path != "example.com/old" {
				t.Errorf("the checksum database was asked for %s", m)
			}
		}
	})
}

// A go.mod that is held as a file is read and closed.
func TestLookAheadClosesWhatIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := func() int {
			list, err := os.ReadDir("/proc/self/fd")
			if err != nil {
				t.Skip("this system does not list open files")
			}
			return len(list)
		}
		g := rig.New(t)
		graph(g, "b 1.21:")
		filler := "//" + strings.Repeat("x", artifact.MaxInline)
		big := g.Add("example.com/big@v1.0.0\n-- go.mod --\nmodule example.com/big\n\nrequire example.com/b v1.0.0\n\n" + filler + "\n-- x.go --\npackage x\n")
		huge := g.Add("example.com/huge@v1.0.0\n-- go.mod --\nmodule example.com/huge\n\n" + strings.Repeat(filler+"\n", 17) + "\n-- x.go --\npackage x\n")
		g.Want(rig.ModPath("huge"), 200, "")
		g.Want(rig.ModPath("big"), 200, "")
		synctest.Wait()
		before := files()
		for range 20 {
			for mv, parsed := range map[module.Version]bool{big: true, huge: false} {
				goMod, outcome, err := g.Parts.Fetcher.FetchAhead(fetch.PrefetchRequest{Module: mv, Kind: artifact.Mod})
				if err != nil || outcome != artifact.OutcomeHit || bytes.Contains(goMod, []byte("module ")) != parsed {
					t.Fatalf("%s: %d bytes, %v, %v", mv, len(goMod), outcome, err)
				}
			}
		}
		if n := files(); n > before {
			t.Errorf("%d files were open, %d are", before, n)
		}

	})
}

// A private go.mod may require modules that only the client knows to be private, or that it
// replaces.
func TestLookAheadIgnoresPrivateGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t)
		g.Up.Add(rig.SecretV.Path + "@v1.9.0\n-- go.mod --\nmodule " + rig.SecretV.Path + "\n\nrequire example.com/unannounced v1.0.0\n")
		g.Want("/"+rig.SecretV.Path+"/@v/v1.9.0.mod", 200, "unannounced")
		synctest.Wait()
		if n := g.Up.Count(rig.ModPath("unannounced")) + g.Sums.Count(); n > 0 {
			t.Errorf("%d requests told its requirement to public servers", n)
		}
	})
}

// mayPrefetch reports whether mv is fetched ahead when a public go.mod requires it.
func mayPrefetch(g *rig.Rig, mv module.Version) (fetched bool) {
	p := prefetch.New(prefetch.Config{Flights: g.Parts.Flights, Private: g.Parts.Config.Private,
		Fetch: func(fetch.PrefetchRequest) ([]byte, artifact.Outcome, error) {
			fetched = true
			return nil, artifact.OutcomeFetched, nil
		}})
	defer p.Stop()
	p.Served(p.Asked(g.T.Context(), modFile(rig.HelloV), false), modFile(rig.HelloV), fmt.Appendf(nil, "module m\nrequire %s %s\n", mv.Path, mv.Version))
	p.Wait()
	return fetched
}

func TestLookAheadDoesNotWaitForCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		graph(n.Rig, "a 1.16: b", "b 1.16: c", "c:")

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c.Set(func() {
			c.Before = func(int, artifact.Publication) {
				if err := c.Up.Await(ctx, rig.ModPath("c"), 1); err != nil {
					t.Errorf("the last go.mod was not fetched before the first commit: %v", err)
				}
			}
		})
		n.Want(rig.ModPath("a"), 200, "")
		wantPrefetched(n.Rig, "b", "c")
	})
}

func TestLookAheadRecognizesCommands(t *testing.T) {
	for _, tt := range []struct{ name, requests, want string }{
		{"a single info", "a.info", "a.mod"},
		{"a single zip", "a.zip", ""},
		{"go get", "search a.info", "a.mod a.zip b.mod"},
		{"go get checks retractions", "search a.info c.info", "a.mod a.zip b.mod c.mod"},
		{"go build", "a.zip a.mod", "b.mod"},
		{"go build, next import", "a.zip a.mod b.zip", "b.mod c.mod"},
		{"go build, at the end", "a.zip a.mod b.zip a.info", "b.info b.mod c.mod"},
	} {
		rig.RunInBubble(t, tt.name, func(t *testing.T) {
			g := rig.New(t, rig.SlowRecords)
			graph(g, "a 1.21: b", "b 1.21: c", "c 1.21:")
			path := func(file string) string { return "/example.com/" + file[:1] + "/@v/v1.0.0" + file[1:] }
			for file := range strings.FieldsSeq(tt.requests) {
				if file == "search" {
					g.Want("/example.com/@v/list", 404, "")
				} else {
					g.Want(path(file), 200, "")
				}
				time.Sleep(time.Second) // simulated time
			}

			var got []string
			for file := range strings.FieldsSeq("a.info a.mod a.zip b.info b.mod b.zip c.info c.mod c.zip") {
				if g.Up.Count(path(file)) > 0 && !strings.Contains(tt.requests, file) {
					got = append(got, file)
				}
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("prefetched %q, want %q", got, tt.want)
			}
		})
	}
}

func TestLookAheadFollowsImports(t *testing.T) {
	const all = "built deep windows test1 test2 test3 unused secret"
	for _, tt := range []struct {
		name           string
		builtBytes     int
		requests, want string
	}{
		{"go build", 0, "", "built deep"},
		{"one test dependency proves nothing", 0, "test1", "built deep test1"},
		{"go mod tidy", 0, "test1 test2", "built deep windows test1 test2 test3"},
		{"a large unrequested zip stops the guesses", 3 << 20, "", "built"},
		{"its request resumes them", 3 << 20, "built", "built deep"},
	} {
		rig.RunInBubble(t, tt.name, func(t *testing.T) {
			g := rig.New(t, func(c *rig.Setup) {
				c.Private = private.Refused("example.com/secret")
			})
			source := func(file, imports string) string {
				text := "-- " + file + " --\npackage x\n"
				for name := range strings.FieldsSeq(imports) {
					text += "import _ \"example.com/" + name + "\"\n"
				}
				return text
			}

			app := "example.com/app@v1.0.0\n-- go.mod --\nmodule example.com/app\ngo 1.21\n"
			for name := range strings.FieldsSeq(all) {
				app += "require example.com/" + name + " v1.0.0\n"
				if name != "built" {
					graph(g, name+" 1.21:")
				}
			}
			g.Add(app + source("a.go", "app/inner secret") + source("inner/a.go", "built/sub") + source("other/a.go", "unused") +
				source("a_windows.go", "windows") + source("a_test.go", "test1 test2 test3") + "-- empty.go --\n-- bad.go --\n(\n")
			filler := make([]byte, tt.builtBytes)
			rand.Read(filler)
			g.Add("example.com/built@v1.0.0\n" + source("sub/a.go", "deep") + source("a.go", "unused") + "-- data --\n" + string(filler))

			zipOf := func(name string) string { return "/example.com/" + name + "/@v/v1.0.0.zip" }
			for name := range strings.FieldsSeq("app " + tt.requests) {
				g.Want(zipOf(name), 200, "")
				g.Want(rig.ModPath(name), 200, "")
				synctest.Wait()
			}

			got := slices.DeleteFunc(strings.Fields(all), func(name string) bool { return g.Up.Count(zipOf(name)) == 0 })
			if strings.Join(got, " ") != tt.want {
				t.Errorf("fetched the zips of %q, want %q", got, tt.want)
			}
		})
	}
}

func TestHitRateCountsOnlyWhatWasStoredForClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		graph(g, "a 1.16: b", "b 1.16:", "c:")
		want := func(when string, total, hits, prefetched int64) {
			t.Helper()
			c, _ := g.Traffic.Take()
			if c.Total() != total || c.Hits() != hits || c.Prefetched() != prefetched {
				t.Errorf("%s: %d requests, %d hits, %d prefetched; want %d, %d, %d",
					when, c.Total(), c.Hits(), c.Prefetched(), total, hits, prefetched)
			}
		}
		request := func(name string, header http.Header) {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, rig.ModPath(name), nil)
			r.Header = header
			g.Mirror.ServeHTTP(httptest.NewRecorder(), r)
		}

		request("a", http.Header{})
		wantPrefetched(g, "b")
		request("b", http.Header{})
		want("the first build", 2, 0, 1)

		request("b", http.Header{})
		want("the second build", 1, 1, 0)

		for range 2 {
			request("c", http.Header{artifact.TaggedHeader: {"true"}, "Range": {"bytes=0-9"}})
		}
		want("warm", 0, 0, 0)
		counted, timed := g.Metric("requests_total", "warm"), g.Metric("request_seconds", "warm")
		if counted != 2 || timed != 0 {
			t.Errorf("the metrics count %v requests of warm and time %v, want 2 and 0", counted, timed)
		}
	})
}
