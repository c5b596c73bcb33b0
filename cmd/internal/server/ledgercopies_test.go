//go:build long

package server

import (
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard/ledger"
	"modmirror/replicate/backup"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// ledgerSite is a simulated cluster with one public version.
type ledgerSite struct {
	*forkCluster
	t   *testing.T
	lib module.Version
}

// withLedgerSite starts a cluster whose nodes are in different zones, and have the given flags.
func withLedgerSite(t *testing.T, nodes int, flags []string, test func(s ledgerSite)) {
	runForkSite(t, false, func(f *forkSite) {
		s := ledgerSite{forkCluster: f.machines(nodes), t: f.t, lib: f.newVersions()[1]}
		s.bucket = &simBucket{sim: s.sim}
		for _, n := range s.nodes {
			n.zone, n.extra = n.name, append(n.extra, flags...)
		}
		s.restart()
		test(s)
	})
}

var withSimBucket = []string{"--bucket", "s3://memory/test"}

func (s ledgerSite) download(n *simNode, m module.Version) {
	s.t.Helper()
	if a, _ := n.serving().ask(harness.ArtifactPath(m, artifact.Zip)); a.status != http.StatusOK {
		s.t.Fatalf("%s responds with %d %s", n.name, a.status, a.body)
	}
}

func (s ledgerSite) who(n *simNode, q api.LedgerQuery) ledger.Answer {
	s.t.Helper()
	r := api.Request{Request: httptest.NewRequest(http.MethodGet, "/v1/who", nil), Caller: &auth.Reader{Admin: true}}
	a, err := n.serving().n.ledger.Who(r, q)
	s.site.must(err)
	return a
}

// wantDownloads checks the count at a node, and that its warnings have the text, or are absent without one.
func (s ledgerSite) wantDownloads(n *simNode, want int64, warning string) ledger.Answer {
	s.t.Helper()
	a := s.who(n, api.LedgerQuery{Match: s.lib.String()})
	var got int64
	for _, row := range a.Rows {
		got += row.Count
	}

	warnings := strings.Join(a.Warnings, "\n")
	if got != want || !strings.Contains(warnings, warning) || warning == "" && warnings != "" {
		s.t.Errorf("%s counts %d downloads, with the warnings %q; want %d and %q", n.name, got, warnings, want, warning)
	}
	return a
}

// roles returns the leader and two other nodes.
func (s ledgerSite) roles() (leader, second, third *simNode) {
	leader = s.lead().node
	return leader, s.nodes[(leader.number+1)%len(s.nodes)], s.nodes[(leader.number+2)%len(s.nodes)]
}

func (s ledgerSite) remove(id string) (removed api.MemberRemoved) {
	s.t.Helper()
	s.site.await(func() string {
		l := s.lead()
		if l == nil {
			return "there is no leader"
		}
		var err error
		if removed, err = (operator{n: l.n}).remove(l.ctx, api.MemberChange{ID: id}); err != nil {
			return err.Error()
		}
		return ""
	})
	return removed
}

// replace destroys a machine with its disk, and has a new one join a little later.
func (s ledgerSite) replace(n *simNode) {
	s.t.Helper()
	id := n.id()
	n.fail(true)
	n.wipe()
	time.Sleep(2 * time.Minute)
	s.remove(id)
	n.start()
	s.site.await(s.lacks)
}

// restoreBucket destroys all machines, and starts a new one from the bucket.
func (s ledgerSite) restoreBucket(flags ...string) *simNode {
	s.t.Helper()
	for _, n := range s.nodes {
		n.fail(true)
	}

	next := s.site.machines(1)
	n := next.nodes[0]
	next.bucket, n.extra = s.bucket, slices.Concat(n.extra, withSimBucket, flags)
	databases, err := config.ParseDatabases([]string{s.source.main.Key()})
	s.site.must(err)
	_, err = backup.Restore(s.t.Context(), backup.RestoreOptions{
		From: s.bucket.String(), Bucket: s.bucket, Dir: n.data, Databases: databases, Log: io.Discard, Audit: forkAudit,
	})
	s.site.must(err)

	s.startAlone(n)
	return n
}

// startAlone returns at the first moment at which the node can get a query.
func (s ledgerSite) startAlone(n *simNode) {
	n.start()
	<-n.life.Load().opened
}

func copiesOn(n *simNode) []string {
	names, _ := filepath.Glob(filepath.Join(n.data, "ledger", "copies", "*.gz")) // the pattern is valid
	return names
}

func TestLedgerSurvivesTheReplacementOfEveryMachine(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		for i, n := range s.nodes {
			s.download(n, s.lib)
			s.download(n, s.lib)
			time.Sleep(time.Minute)
			s.replace(n)

			for _, asked := range s.nodes {
				if a := s.wantDownloads(asked, int64(2*(i+1)), ""); len(a.Notes) != i+1 {
					s.t.Errorf("the notes are %q, want one for each lost node", a.Notes)
				}
			}
		}

		time.Sleep(time.Minute)
		for _, n := range s.nodes {
			if got := copiesOn(n); len(got) != 2 {
				s.t.Errorf("%s keeps %q, want only the copies of the two other members", n.name, got)
			}
		}
	})
}

func TestLedgerOfDarkZoneIsReadFromItsCopy(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		leader, dark, _ := s.roles()
		s.download(dark, s.lib)
		time.Sleep(time.Minute)
		s.isolate(dark)
		s.download(dark, s.lib)
		time.Sleep(time.Minute)

		s.wantDownloads(leader, 1, "no response, so its rows after 2000-01-01T00:0")
		if a := leader.serving().n.ledger.UseByModule(s.t.Context()); len(a.Rows) != 1 || a.Rows[0].Count != 1 {
			s.t.Errorf("the pages get %+v, want one download", a)
		}

		s.net.heal()
		time.Sleep(time.Minute)
		s.wantDownloads(leader, 2, "")
	})
}

func TestLedgerNamesTheGapOfAPartitionedNodeThatIsDestroyed(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		leader, dark, _ := s.roles()
		s.download(dark, s.lib)
		time.Sleep(time.Minute)
		s.isolate(dark)
		s.download(dark, s.lib)
		time.Sleep(2 * time.Minute)

		id := dark.id()
		dark.fail(true)
		s.remove(id)
		if a := s.wantDownloads(leader, 1, ""); !strings.Contains(strings.Join(a.Notes, ""), "later clients may be missing") {
			s.t.Errorf("the notes are %q, want one of the missing clients", a.Notes)
		}
	})
}

func TestLedgerCopyThatKeepsFailingIsAProblem(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		n := s.nodes[0]
		isReported := func() bool {
			return strings.Contains(strings.Join(n.serving().problems(), "\n"), "cannot copy the download history")
		}
		time.Sleep(time.Minute)
		dir := filepath.Join(n.data, "ledger", "copies")
		s.site.must(os.RemoveAll(dir))
		s.site.must(os.WriteFile(dir, nil, 0o600))

		time.Sleep(9 * time.Minute)
		if isReported() {
			s.t.Error("it is a problem after nine minutes")
		}
		time.Sleep(2 * time.Minute)
		if !isReported() {
			s.t.Error("it is no problem after eleven minutes")
		}

		s.site.must(os.Remove(dir))
		time.Sleep(time.Minute)
		if isReported() || len(copiesOn(n)) != 2 {
			s.t.Errorf("after the repair, the copies are %q, and the problems %q", copiesOn(n), n.serving().problems())
		}
	})
}

func TestLedgerGivesNoAllClearForTheLastSecondsOfANode(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		leader, lost, other := s.roles()
		s.download(leader, s.site.newVersions()[1])
		time.Sleep(time.Minute)

		s.download(lost, s.lib)
		s.replace(lost)
		s.wantDownloads(other, 0, "clients may be missing")
	})
}

func TestLedgerIsAdoptedByAFollowerIfTheLeaderHasNoCopy(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		leader, lost, _ := s.roles()
		s.download(lost, s.lib)
		time.Sleep(time.Minute)

		id := lost.id()
		lost.fail(true)
		s.site.must(os.Remove(filepath.Join(leader.data, "ledger", "copies", id+".gz")))
		s.remove(id)
		s.wantDownloads(leader, 0, "clients may be missing")

		time.Sleep(3 * time.Minute)
		if a := s.wantDownloads(leader, 1, ""); len(a.Notes) > 0 {
			s.t.Errorf("the notes are %q, want none for a node that was removed at once", a.Notes)
		}
	})
}

func TestLedgerCopiesObeyTheWANLimit(t *testing.T) {
	withLedgerSite(t, 3, []string{"--wan-limit", "66KB"}, func(s ledgerSite) {
		leader, busy, _ := s.roles()
		s.download(busy, s.lib)
		time.Sleep(time.Minute)

		const rows = 100_000 // 7 MB, which take almost two minutes
		for range rows {
			client := rand.Text() + rand.Text() + rand.Text() + rand.Text()
			busy.serving().n.ledger.Own().Record(client, module.Version{Path: "example.com/x", Version: "v1.0.0"}, "", time.Now())
		}
		size := func() int64 {
			info, err := os.Stat(filepath.Join(leader.data, "ledger", "copies", busy.id()+".gz"))
			s.site.must(err)
			return info.Size()
		}

		time.Sleep(time.Minute)
		if got := size(); got > 60*66_000+300_000 {
			s.t.Errorf("the copy has %d bytes after a minute at 66 kB/s", got)
		}
		began := time.Now()
		s.download(leader, s.lib)
		if took := time.Since(began); took > time.Second {
			s.t.Errorf("a download takes %v during the transfer", took)
		}

		time.Sleep(4 * time.Minute)
		if got := size(); got < rows*65 {
			s.t.Errorf("the copy has only %d bytes after five minutes", got)
		}

		// Behind the large buffers of a real connection, a slow reader seems to pause for minutes.
		from := peer.Member{ID: busy.id(), Address: busy.ip + ":3001"}
		stream, err := cluster.Download(s.t.Context(), leader.serving().n.membership.Link, from, "/v1/ledger/changes")
		s.site.must(err)
		defer stream.Close()
		time.Sleep(2 * time.Minute)
		if _, err := ledger.CheckStream(s.t.Context(), stream); err != nil {
			s.t.Errorf("after a pause: %v", err)
		}
	})
}

func TestLedgerOfIdleClusterWritesNothing(t *testing.T) {
	withLedgerSite(t, 3, withSimBucket, func(s ledgerSite) {
		state := func() map[string]string {
			synctest.Wait()
			all := map[string]string{"bucket": fmt.Sprint(s.bucket.Names("ledger/"))}
			for _, n := range s.nodes {
				s.site.must(filepath.Walk(filepath.Join(n.data, "ledger"), func(path string, info fs.FileInfo, err error) error {
					if err == nil {
						all[path] = fmt.Sprint(info.Size(), info.ModTime())
					}
					return err
				}))
			}
			return all
		}
		applied := func() uint64 {
			index, err := s.lead().n.replica.Catalog.Applied(s.t.Context())
			s.site.must(err)
			return index
		}
		_, follower, _ := s.roles()
		s.download(follower, s.lib)
		time.Sleep(2 * time.Minute)

		index := applied()
		s.download(follower, s.lib)
		time.Sleep(time.Minute)
		if got := applied(); got != index {
			s.t.Errorf("a download of a stored zip takes the Raft log from entry %d to %d", index, got)
		}

		before := state()
		time.Sleep(5 * time.Minute)
		if after := state(); !maps.Equal(before, after) {
			s.t.Errorf("the files have changed from\n%v to\n%v", before, after)
		}
	})
}

func TestLedgerKeepZeroDeletesTheCopies(t *testing.T) {
	withLedgerSite(t, 3, withSimBucket, func(s ledgerSite) {
		s.download(s.nodes[0], s.lib)
		time.Sleep(time.Minute)
		if len(copiesOn(s.nodes[1])) != 2 || len(s.bucket.Names("ledger/")) == 0 {
			s.t.Fatal("there are no copies to delete")
		}

		for _, n := range s.nodes {
			n.extra = append(n.extra, "--ledger-keep", "0")
		}
		s.restart()
		time.Sleep(time.Minute)

		if left := slices.Concat(copiesOn(s.nodes[1]), s.bucket.Names("ledger/")); len(left) > 0 {
			s.t.Errorf("%q are left", left)
		}
	})
}

func TestLedgerExpiresInTheBucket(t *testing.T) {
	withLedgerSite(t, 1, append([]string{"--ledger-keep", "2m"}, withSimBucket...), func(s ledgerSite) {
		s.download(s.nodes[0], s.lib)
		time.Sleep(7 * time.Minute)

		s.wantDownloads(s.restoreBucket(), 0, "") // that node would keep the row for 90 days
	})
}

func TestLedgerIsRestoredFromTheBucket(t *testing.T) {
	prepare := func(s ledgerSite) {
		for _, n := range s.nodes {
			s.download(n, s.lib)
			time.Sleep(time.Minute)
		}
	}

	t.Run("the restored node continues it", func(t *testing.T) {
		withLedgerSite(t, 3, withSimBucket, func(s ledgerSite) {
			prepare(s)
			n := s.restoreBucket()
			s.wantDownloads(n, 3, "")

			time.Sleep(2 * time.Minute)
			s.download(n, s.lib)
			time.Sleep(time.Minute)
			s.forkCluster = s.site.clusters[1]
			s.wantDownloads(s.restoreBucket(), 4, "")
		})
	})

	t.Run("a test node writes nothing", func(t *testing.T) {
		withLedgerSite(t, 1, withSimBucket, func(s ledgerSite) {
			prepare(s)
			n := s.restoreBucket("--bucket-read-only")
			before := s.bucket.Requests(simBucketWrites...)
			time.Sleep(time.Minute)
			s.download(n, s.lib)
			time.Sleep(2 * time.Minute)
			s.wantDownloads(n, 2, "")

			n.stop()
			if got := s.bucket.Requests(simBucketWrites...) - before; got > 0 {
				s.t.Errorf("it has written %d times", got)
			}
		})
	})

	t.Run("a damaged object causes a warning", func(t *testing.T) {
		withLedgerSite(t, 1, withSimBucket, func(s ledgerSite) {
			prepare(s)
			s.bucket.Set(s.bucket.Names("ledger/")[0], []byte("damaged"))
			s.download(s.nodes[0], s.lib)
			time.Sleep(time.Minute)
			s.wantDownloads(s.restoreBucket(), 2, "clients may be missing")
		})
	})

	t.Run("a deleted history is written again", func(t *testing.T) {
		withLedgerSite(t, 1, withSimBucket, func(s ledgerSite) {
			prepare(s)
			for _, name := range s.bucket.Names("ledger/") {
				s.bucket.Set(name, nil)
			}
			s.download(s.nodes[0], s.site.newVersions()[1])
			time.Sleep(time.Minute)
			s.wantDownloads(s.restoreBucket(), 1, "")
		})
	})

	t.Run("a history that was not continued causes a warning", func(t *testing.T) {
		withLedgerSite(t, 1, withSimBucket, func(s ledgerSite) {
			prepare(s)
			earlier := s.bucket.Names("ledger/")
			time.Sleep(2 * time.Minute)
			s.download(s.nodes[0], s.site.newVersions()[1])
			time.Sleep(time.Minute)

			for _, name := range s.bucket.Names("ledger/")[len(earlier):] {
				s.site.must(s.bucket.Delete(s.t.Context(), name))
			}
			s.wantDownloads(s.restoreBucket(), 1, "clients may be missing")
		})
	})
}

func TestLedgerOfBackupIsThereAtOnceWithAWarning(t *testing.T) {
	withLedgerSite(t, 3, nil, func(s ledgerSite) {
		for _, n := range s.nodes {
			s.download(n, s.lib)
		}
		time.Sleep(time.Minute)

		n := s.site.restore(s.backUp()).nodes[0]
		s.startAlone(n)
		if a := s.wantDownloads(n, 3, "clients may be missing"); !strings.Contains(strings.Join(a.Notes, ""), "ends at") {
			s.t.Errorf("the notes are %q, want the end of the history", a.Notes)
		}
	})
}

func TestWantedWarnsOnlyOfANodeThatTookItsRequestsWithIt(t *testing.T) {
	withLedgerSite(t, 5, []string{"--offline"}, func(s ledgerSite) {
		leader, leaving, lost := s.roles()
		wanted := api.LedgerQuery{Kind: string(ledger.Wanted)}
		leaving.serving().ask(harness.ArtifactPath(s.lib, artifact.Zip))
		leaving.serving().ask(harness.ArtifactPath(s.lib, artifact.Zip))

		s.remove(leaving.id())
		leaving.fail(false)
		if a := s.who(lost, wanted); len(a.Rows) != 1 || a.Rows[0].Count != 2 || len(a.Warnings) > 0 {
			s.t.Errorf("after the removal of a running node, the result is %+v, want its two requests", a)
		}

		id := lost.id()
		lost.fail(true)
		s.remove(id)
		if a := s.who(leader, wanted); len(a.Warnings) != 1 || !strings.Contains(a.Warnings[0], "a node was lost") {
			s.t.Errorf("the warnings are %q, want one of the lost node", a.Warnings)
		}
	})
}
