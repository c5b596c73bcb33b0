//go:build bench && linux

package bench

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb/own"
)

const (
	morningJobs = 200 // at once
	jobRequests = 4   // at once; the go command makes one for each processor
	newEvery    = 50  // one in so many versions is new in a round
)

// A job is the requests of a build with an empty module cache, in their order.
type job []string

// morning replays the requests of a real build for many jobs at once: against three nodes of a
// company with its own checksum database, and against nginx as a cache.
func (b *bench) morning(t *testing.T) {
	origin, build := b.startStatic(t, "morning-origin", b.tree).url, b.recordJob(t)
	c := b.newCompany(t, denyRules) // in a new checksum database, a cooldown would refuse all new versions
	peer := c.startNginx(t, "cache", "", origin)
	s := b.newCluster(t, "morning", origin)
	key, err := own.CreateKey(harness.CompanyName, filepath.Join(s.Dir, "sumdb.key"), "")
	if err != nil {
		t.Fatal(err)
	}
	s.Source = slices.Concat(s.Source, c.flags(), []string{"--own-sumdb-key-file", key.File})
	var urls []string
	var pids []int
	for _, n := range s.Nodes {
		s.Launch(n)
	}
	for _, n := range s.Nodes {
		c.waitReady(t, n.Process)
		urls, pids = append(urls, n.URL), append(pids, n.Cmd.Process.Pid)
	}
	s.WaitVoters(3)
	token := c.setUp(t, b.bin, s.Nodes[0].Dir)

	sides := [2]struct {
		urls             []string
		pids             []int
		lookups          string
		cpu, builds, p99 harness.Samples
	}{{urls: []string{peer.url}, pids: peer.pids, lookups: "/sumdb/" + database}, {urls: urls, pids: pids, lookups: harness.CompanyDB}}
	for round := range b.coldRounds() + 1 {
		for i := range sides {
			side, jobs := &sides[i], morningJobs
			if round == 0 { // fills the servers
				jobs = len(side.urls)
			}
			before := cpuOf(t, side.pids)
			took := c.replay(t, build.inRound(round, b.coldRounds(), side.lookups), jobs, side.urls, token)
			s.WaitInSync() // copies to the other nodes count
			if used := cpuOf(t, side.pids) - before; round > 0 {
				side.cpu = append(side.cpu, used.Seconds()*1e3/morningJobs)
				side.builds = append(side.builds, morningJobs/used.Minutes())
				side.p99 = append(side.p99, took[len(took)*99/100].Seconds())
			}
		}
	}
	what := fmt.Sprintf("%d jobs at once, of %d requests for %d versions and %d zips: ", morningJobs, len(build), len(build.versions()), build.zips())
	b.add(harness.Row{What: what + "server CPU ms/job (peer: proxy_cache)", Peer: sides[0].cpu, Mirror: sides[1].cpu, Aim: ratioAtMost(1.3)})
	b.add(harness.Row{What: "the same, builds a minute for each processor", Peer: sides[0].builds, Mirror: sides[1].builds})
	b.add(harness.Row{What: "the same, p99 of a job, s", Peer: sides[0].p99, Mirror: sides[1].p99})
	var peak harness.Samples
	for _, n := range s.Nodes {
		peak = append(peak, b.memory(t, serverOf(n), "VmHWM"))
	}
	b.add(harness.Row{What: "the same, peak RSS of a node, MB", Peer: harness.Samples{b.memory(t, peer, "VmHWM")}, Mirror: peak})
}

// recordJob returns the requests of the project's `go mod download all`.
func (b *bench) recordJob(t *testing.T) (build job) {
	files := newRecorder(t, "client", http.FileServer(http.Dir(b.tree)))
	if _, err := b.goDownload(files.URL, "GONOSUMDB=*"); err != nil { // a build has its go.sum
		t.Fatal(err)
	}

	var size float64
	for _, e := range files.take() {
		build = append(build, e.path)
		size += fileSize(b.tree, e.path)
	}
	t.Logf("a job downloads %.0f MB", size/1e6)
	return build
}

func versionOf(request string) string { return strings.TrimSuffix(request, path.Ext(request)) }

func (j job) versions() (all []string) {
	for _, request := range j {
		all = append(all, versionOf(request))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (j job) zips() int { return strings.Count(strings.Join(j, "\n")+"\n", ".zip\n") }

// inRound returns j without the versions that later rounds bring, so rounds differ in size. It adds a
// lookup in the checksum database at the path lookups for each version that is new in this round.
func (j job) inRound(round, rounds int, lookups string) (requests job) {
	versions := j.versions()
	for _, request := range j {
		i, _ := slices.BinarySearch(versions, versionOf(request))
		newIn := i%newEvery + 1
		if newIn > round && newIn <= rounds {
			continue
		}
		requests = append(requests, request)
		if newIn == round && path.Ext(request) == ".mod" {
			requests = append(requests, lookups+"/lookup"+strings.Replace(versions[i], "/@v/", "@", 1))
		}
	}
	return requests
}

// replay runs a number of jobs at once, each on a new connection to one of the URLs. It returns their
// times in ascending order.
func (c company) replay(t *testing.T, requests job, jobs int, urls []string, token string) []time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	all, ctx := errgroup.WithContext(ctx)
	took := make([]time.Duration, jobs)
	for i := range jobs {
		all.Go(func() error {
			client, url, begin := c.client(), urls[i%len(urls)], time.Now()
			defer client.CloseIdleConnections()
			defer func() { took[i] = time.Since(begin) }()
			if err := discard(ctx, client, url+requests[0], token); err != nil { // opens the one connection
				return err
			}
			var g errgroup.Group
			g.SetLimit(jobRequests)
			for _, request := range requests[1:] {
				g.Go(func() error { return discard(ctx, client, url+request, token) })
			}
			return g.Wait()
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	slices.Sort(took)
	return took
}
