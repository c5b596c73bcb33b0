package tend

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate/replicatetest"
)

func TestRemovedZipGoesThroughTheTrash(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	run(t, func(s *site) {
		gone, stays := s.publish("gone"), s.publish("stays")
		unknown := artifact.RefOf([]byte("unknown")).Digest
		foreign := []string{bucket.BlobName(unknown), trashName(unknown), "trash/sha256/notes", "blobs/sha256/notes"}
		for _, name := range foreign {
			s.bucket.Set(name, []byte("unknown"))
		}
		s.remove(gone)
		e, err := s.maintainer.AwaitErasure(s.Context(), []module.Version{gone.module})
		s.want(gone, "trash")
		if err != nil || !e.Erased || !slices.Equal(e.Trash, []string{gone.trash}) || e.Versions != 0 ||
			time.Until(e.Until).Round(time.Minute) != trashKeep {
			s.Errorf("AwaitErasure = %+v, %v", e, err)
		}
		pass(trashKeep - time.Minute)
		s.restart()
		pass(soon)
		s.want(gone, "trash")
		s.maintainer.AskScrub(true)
		pass(sweepEvery + time.Minute)
		s.want(gone, "")
		s.want(stays, "blobs")
		for _, name := range foreign {
			if s.bucket.Bytes(name) == nil {
				s.Errorf("the unknown object %s was deleted", name)
			}
		}
		if e, err := s.maintainer.AwaitErasure(s.Context(), []module.Version{stays.module}); e != nil || err != nil {
			s.Errorf("AwaitErasure of a version without a drop = %+v, %v", e, err)
		}
	})
}

func TestDroppedZipIsErasedAndCanReturn(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	run(t, func(s *site) {
		db := replicatetest.NewDatabase(s.T, "sum.example.com")
		m := db.AddModule("example.com/m", "v1.0.0", "module example.com/m\n")
		s.must(s.replica.SumDBs.TrustDatabase(s.Context(), db.Key))
		s.must(s.replica.SumDBs.CommitTreeHead(s.Context(), db.Name, db.Head(1), 0, nil))
		z := s.commit(zip{db.Publication(m, 1), m.Version, "zip of " + m.Version.String(), bucket.BlobName(m.Zip.Digest), trashName(m.Zip.Digest)})
		pass(soon)
		s.must(s.replica.Retention.Drop(s.Context(), artifact.StoredZip{Module: z.module, Used: time.Now()}))
		pass(soon)
		s.want(z, "trash")
		s.commit(z)
		pass(trashKeep + sweepEvery)
		s.want(z, "blobs")
	})
}

func TestErasureNamesObjectVersions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := openSite(t, &buckettest.Memory{Versioned: true}, t.TempDir())
		z := s.publish("m")
		s.remove(z)
		if e, err := s.maintainer.AwaitErasure(s.Context(), []module.Version{z.module}); err != nil || e.Versions != 1 {
			s.Errorf("AwaitErasure = %+v, %v; want one version", e, err)
		}
		s.bucket.Fail(buckettest.ErrDenied, buckettest.Versions)
		if e, err := s.maintainer.AwaitErasure(s.Context(), []module.Version{z.module}); err == nil || !e.Erased {
			s.Errorf("AwaitErasure without the permission = %+v, %v; want an error", e, err)
		}
	})
}

// After each fault, the zip is still there, the command and the status say so, and a new leader
// ends the work.
func TestErasureOutlastsFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault  func(*site, zip)
		places string
	}{
		"an outage":             {func(s *site, _ zip) { s.bucket.Fail(buckettest.ErrDown) }, "blobs"},
		"a lost copy":           {func(s *site, z zip) { s.on(buckettest.Put, z.trash, always(buckettest.ErrIgnored)) }, "blobs"},
		"a copy that differs":   {func(s *site, z zip) { s.on(buckettest.Get, z.trash, always(buckettest.ErrOtherBytes)) }, "blobs trash"},
		"a refused delete":      {func(s *site, _ zip) { s.bucket.Fail(buckettest.ErrDenied, buckettest.Delete) }, "blobs trash"},
		"a delete of no effect": {func(s *site, _ zip) { s.bucket.Fail(buckettest.ErrIgnored, buckettest.Delete) }, "blobs trash"},
	} {
		for _, newLeader := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				run(t, func(s *site) {
					z := s.publish("m")
					c.fault(s, z)
					s.remove(z)
					if e, err := s.maintainer.AwaitErasure(s.Context(), []module.Version{z.module}); err == nil || e.Erased {
						s.Errorf("AwaitErasure = %+v, %v; want an error", e, err)
					}
					pass(time.Minute)
					s.want(z, c.places)
					if got := s.problems(); !strings.Contains(got, "not erased") || strings.Contains(got, "corp.example") {
						s.Errorf("problems = %q", got)
					}
					if newLeader {
						s.restart()
					}
					s.bucket.SetFault(nil)
					pass(maxRetryWait)
					if s.want(z, "trash"); s.problems() != "" {
						s.Errorf("problems = %q", s.problems())
					}
				})
			})
		}
	}
}

func TestOneWrongReadDoesNotReachTheTrash(t *testing.T) {
	run(t, func(s *site) {
		z, damaged := s.publish("m"), s.publish("damaged")
		var reads atomic.Int32
		s.on(buckettest.Get, z.blob, func() error {
			if reads.Add(1) == 1 {
				return buckettest.ErrOtherBytes
			}
			return nil
		})
		s.bucket.Set(damaged.blob, []byte("other bytes"))
		s.remove(z)
		s.remove(damaged)
		pass(soon)
		s.want(z, "trash")
		s.want(damaged, "trash(damaged)")
	})
}

func TestZipOfAnotherManifestStays(t *testing.T) {
	run(t, func(s *site) {
		z, twin := s.publish("m"), s.newZip("twin")
		twin.Manifest.Zip, twin.data, twin.blob, twin.trash = z.Manifest.Zip, z.data, z.blob, z.trash
		s.commit(twin)
		s.remove(z)
		pass(5 * time.Minute)
		if s.want(z, "blobs"); s.bucket.Requests(buckettest.Delete) > 0 {
			s.Error("a live object was deleted")
		}
		s.remove(twin)
		pass(soon)
		s.want(z, "trash")
	})
}

// The removal is undone, and the zip is published and confirmed again, while one request of the
// erasure is on its way. No node has a copy any more.
func TestZipReturnsDuringItsErasure(t *testing.T) {
	for _, op := range []buckettest.Op{buckettest.Put, buckettest.Delete} {
		t.Run(string(op), func(t *testing.T) {
			run(t, func(s *site) {
				z := s.publish("m")
				name := map[buckettest.Op]string{buckettest.Put: z.trash, buckettest.Delete: z.blob}[op]
				release := s.hold(op, name)
				s.remove(z)
				pass(soon)
				s.must(s.replica.Retention.Undo(s.Context(), removalOf(z)))
				s.commit(z)
				pass(soon)
				s.loseOnDisk(z)
				release()
				pass(soon)
				s.want(z, "blobs trash")
				if n := s.bucket.Requests(buckettest.Delete); op == buckettest.Put && n > 0 {
					s.Error("a live object was deleted")
				}
				s.bucket.Set(z.blob, []byte("other bytes"))
				pass(trashKeep + sweepEvery)
				if got := string(s.bucket.Bytes(z.blob)); got != z.data {
					s.Errorf("the sweep left %q in blobs/", got)
				}
			})
		})
	}
}

func TestUploadEndsAfterRemoval(t *testing.T) {
	run(t, func(s *site) {
		z := s.newZip("m")
		release := s.hold(buckettest.Put, z.blob)
		s.commit(z)
		pass(soon)
		s.remove(z)
		pass(10 * uploadGracePeriod)
		release()
		pass(2 * uploadGracePeriod)
		s.want(z, "trash")

		s.bucket.Set(z.blob, []byte(z.data)) // by a former leader, much later
		s.maintainer.AskScrub(true)
		pass(soon)
		s.want(z, "trash")
	})
}

func TestNewLeaderSkipsErasedZips(t *testing.T) {
	run(t, func(s *site) {
		z := s.publish("m")
		s.remove(z)
		pass(3 * uploadGracePeriod)
		s.on(buckettest.Stat, z.blob, func() error { s.Error("the zip was looked for again"); return nil })
		s.restart()
		pass(3 * uploadGracePeriod)
	})
}

func TestRestoreToEarlierMoment(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	run(t, func(old *site) {
		removed := old.publish("removed")
		moment := time.Now()
		pass(soon)
		later, laterRemoved := old.publish("later"), old.publish("later-removed")
		old.remove(removed)
		old.remove(laterRemoved)
		pass(soon)
		old.want(removed, "trash")
		old.stop()

		s := old.restore(moment)
		pass(time.Minute)
		s.want(removed, "blobs trash")
		s.maintainer.AskScrub(true)
		pass(trashKeep + sweepEvery)
		s.want(removed, "blobs")
		s.want(later, "blobs")
		s.want(laterRemoved, "trash")
	})
}

func TestReplacedClusterDeletesNothing(t *testing.T) {
	run(t, func(old *site) {
		z, during := old.publish("m"), old.publish("during")
		release := old.hold(buckettest.Put, during.trash)
		moment := time.Now()
		pass(soon)
		old.remove(during)
		pass(soon)
		s := old.restore(moment)
		s.stop() // so that it repairs nothing
		_, err := s.writer.TakeOver(s.Context(), "operator", false)
		s.must(err)
		release()
		pass(soon)
		old.bucket.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
			if (op == buckettest.Put || op == buckettest.Delete) && !strings.HasPrefix(name, "log/displaced-") {
				old.Errorf("%s of %s after the takeover", op, name)
			}
			return nil
		})
		old.remove(z)
		old.maintainer.AskScrub(true)
		pass(10 * time.Minute)
		old.want(z, "blobs")
		old.want(during, "blobs trash")
	})
}
