package server

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// repackSite is a cluster with one stored zip, which its source has packed differently since.
type repackSite struct {
	*uploadSite
	m                  module.Version
	original, repacked []byte
}

// withRepackedZip runs test for a public and for a private version. prepare may be nil.
func withRepackedZip(t *testing.T, nodes int, prepare func(*forkCluster), test func(s *repackSite)) {
	for i, name := range []string{"private", "public"} {
		t.Run(name, func(t *testing.T) {
			runForkSite(t, false, func(f *forkSite) {
				s := &repackSite{uploadSite: &uploadSite{forkCluster: f.machines(nodes), t: f.t}}
				s.source.set(func() { s.source.steady = true })
				if prepare != nil {
					prepare(s.forkCluster)
				}
				s.restart()
				time.Sleep(5 * time.Second) // for the feature level

				s.m = f.newVersions()[i]
				s.original = s.source.up.Artifact(s.m, artifact.Zip)
				s.repacked = mirrortest.Repack(s.original)
				// An HTTP request would leave the zip in memory.
				client := httptest.NewRequest(http.MethodGet, "/", nil)
				zip, err := s.first().n.mirror.Open(s.t.Context(), client, s.m, artifact.Zip)
				s.site.must(err)
				zip.Close()
				time.Sleep(time.Minute) // for the other nodes and the bucket

				s.source.up.Tamper(s.m, artifact.Zip, mirrortest.Repack)
				test(s)
			})
		})
	}
}

func (s *repackSite) lose(nodes ...*simNode) {
	for _, n := range nodes {
		s.site.must(os.Remove(harness.SomeBlob(s.t, n.data)))
	}
}

func etagOfZip(zip []byte) string { return fmt.Sprintf(`"sha256:%v"`, artifact.DigestOf(zip)) }

// wantCommitted checks that each node sends the whole zip with its ETag.
func (s *repackSite) wantCommitted(zip []byte, header ...string) {
	s.t.Helper()
	for _, n := range s.nodes {
		a, _ := n.serving().ask(zipPath(s.m), header...)
		if got, want := a.header.Get("ETag"), etagOfZip(zip); a.status != http.StatusOK || got != want || !bytes.Equal(a.body, zip) {
			s.t.Errorf("%s: got %d with the ETag %s and %.200q, want 200 with %s", n.name, a.status, got, a.body, want)
		}
	}
}

// wantUncommitted checks that n sends the whole repacked zip, which nothing may cache or resume.
func (s *repackSite) wantUncommitted(n *simNode) {
	s.t.Helper()
	for _, prefix := range []string{"", mirror.UncompressedPrefix} {
		a, _ := n.serving().ask(prefix+zipPath(s.m), "Range", "bytes=10-")
		s.want("GET "+prefix+zipPath(s.m), a, http.StatusOK, string(s.repacked))

		for name, want := range map[string]string{"ETag": "", "Cache-Control": "no-store", "Modmirror-Committed": "false"} {
			if got := a.header.Get(name); got != want {
				s.t.Errorf("%s = %q, want %q", name, got, want)
			}
		}
	}
}

func (s *repackSite) wantNoProblems() {
	s.t.Helper()
	time.Sleep(time.Minute)
	for _, n := range s.nodes {
		l := n.serving()
		if problems := l.n.reporter.status(l.ctx).Problems; len(problems) > 0 {
			s.t.Errorf("%s has the problems %q, want none", n.name, problems)
		}
	}
}

func TestRepackedZipReplacesOneThatIsLostEverywhere(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			withRepackedZip(t, nodes, nil, func(s *repackSite) {
				s.lose(s.nodes...)

				var clients sync.WaitGroup
				for _, n := range s.nodes {
					clients.Go(func() { s.wantGet(n, zipPath(s.m), http.StatusOK, string(s.repacked)) })
				}
				clients.Wait()
				s.wantNoProblems()

				// A download that began before the loss starts over, and the source is no longer needed.
				s.source.set(func() { s.source.down = true })
				s.wantCommitted(s.repacked, "Range", "bytes=10-", "If-Range", etagOfZip(s.original))
				s.restart()
				s.wantCommitted(s.repacked)
			})
		})
	}
}

func TestScrubReplacesLostZipWithoutARequest(t *testing.T) {
	withRepackedZip(t, 3, nil, func(s *repackSite) {
		s.lose(s.nodes...)
		s.first().n.modules.Syncer.Scrubber().Start(0)
		s.wantNoProblems()

		s.source.set(func() { s.source.down = true })
		s.wantCommitted(s.repacked)
	})
}

func TestRepackedZipDoesNotReplaceACopyOnAStoppedNode(t *testing.T) {
	withRepackedZip(t, 3, nil, func(s *repackSite) {
		s.nodes[2].stop()
		s.lose(s.nodes[:2]...)
		for _, n := range s.nodes[:2] {
			s.wantUncommitted(n)
		}
		time.Sleep(time.Minute) // for several attempts of the repair

		s.nodes[2].start()
		s.site.await(s.lacks)
		s.wantCommitted(s.original)
		s.wantNoProblems()
	})
}

func TestRepackedZipDoesNotReplaceACopyBehindAPartition(t *testing.T) {
	withRepackedZip(t, 3, nil, func(s *repackSite) {
		others := s.isolate(s.nodes[2])
		s.lose(others...)
		s.wantUncommitted(others[0])
	})
}

func TestRepackedZipDoesNotReplaceACopyInAnUnreadableBucket(t *testing.T) {
	withRepackedZip(t, 1, (*forkCluster).useBucket, func(s *repackSite) {
		n, object := s.nodes[0], bucket.BlobName(artifact.DigestOf(s.original))
		s.lose(n)
		for _, fault := range []error{buckettest.ErrDown, buckettest.ErrDenied} {
			s.bucket.Fail(fault)
			s.wantUncommitted(n)
		}

		s.bucket.Archive(object)
		s.bucket.SetFault(nil)
		s.wantUncommitted(n)

		s.bucket.Set(object, nil)
		s.wantCommitted(s.repacked)
		s.site.await(func() string {
			if s.bucket.Bytes(bucket.BlobName(artifact.DigestOf(s.repacked))) == nil {
				return "the bucket lacks the new zip"
			}
			return ""
		})
	})
}

// A node may act on a loss that another node has repaired meanwhile.
func TestLateDropSparesTheReplacement(t *testing.T) {
	withRepackedZip(t, 1, nil, func(s *repackSite) {
		s.lose(s.nodes...)
		s.wantCommitted(s.repacked)

		retention := s.first().n.replica.Retention
		s.site.must(retention.DropLost(s.t.Context(), s.m, artifact.RefOf(s.original)))
		if _, isStored, err := retention.Used(s.t.Context(), s.m); err != nil || !isStored {
			s.t.Errorf("stored = %v, %v, want the new zip to stay", isStored, err)
		}
	})
}
