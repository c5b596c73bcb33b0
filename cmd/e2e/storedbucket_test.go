//go:build long

package e2e

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// A stopped node, and its bucket with the continuous backup, the zips and the private checksum
// database.
var storedBucket = storedKind{
	name:   "bucket",
	exists: fromLevel(levelOfBuckets),
	record: recordBucket,
	checks: map[string]storedCheck{"restore": checkBucketRestore, "upgrade": checkBucketUpgrade},
}

// The bucket of a release serves a restore by this tree, and a node of this tree goes on with it.
func TestBucketOfRelease(t *testing.T) {
	t.Parallel()
	storedBucket.testAllReleases(t)
}

const objectsFile = "bucket.json"

// bucketFlags returns the flags of a node whose bucket the flags of reach lead to.
func (s *storedSite) bucketFlags(reach []string) []string {
	flags := []string{"--bucket", "s3://test", "--own-sumdb-bucket", "--bucket-keep=876000h"}
	return slices.Concat(s.serveFlags(), flags, reach)
}

func recordBucket(s *storedSite) {
	bucket, reach := servedBucket(s.T)
	p := s.old.Start(s.bucketFlags(reach)...)
	s.seedState(p, "--data-dir", s.Data)
	s.MustStop(p) // it writes its last changes to the bucket

	objects := map[string][]byte{}
	for _, name := range bucket.Names("") {
		objects[name] = append([]byte{}, bucket.Bytes(name)...) // nil would mean a deleted object
	}
	text, err := json.Marshal(objects)
	s.must(err)
	s.Write(objectsFile, string(text))
}

// serveBucket serves the recorded objects, and returns the flags that reach them.
func (s *storedSite) serveBucket() []string {
	s.T.Helper()
	var objects map[string][]byte
	s.must(json.Unmarshal([]byte(harness.ReadFile(s.T, s.file(objectsFile))), &objects))

	bucket, reach := servedBucket(s.T)
	for name, data := range objects {
		bucket.Set(name, data)
	}
	return reach
}

// restoreBucket starts a node from the bucket alone.
func (s *storedSite) restoreBucket(reach []string, flags ...string) *harness.Process {
	s.T.Helper()
	s.Data = s.file("restored")
	restore := []string{"restore", "s3://test", "--sumdb", s.DB.Key(), "--data-dir", s.Data}
	s.MustRun(slices.Concat(restore, flags, reach)...)
	return s.Start(s.bucketFlags(reach)...)
}

func checkBucketRestore(s *storedSite) {
	s.wantSingleNode(s.restoreBucket(s.serveBucket()))
}

// upgradeWithBucket runs the recorded node until it has written new versions to its bucket. It
// returns the size of the private checksum database.
func (s *storedSite) upgradeWithBucket(reach []string) int64 {
	s.T.Helper()
	p := s.Start(s.bucketFlags(reach)...)
	s.wantSingleNode(p)

	records := s.migratedRecords() + 2
	s.WaitSigned(p, records)
	s.MustStop(p)
	return records
}

func checkBucketUpgrade(s *storedSite) {
	reach := s.serveBucket()
	records := s.upgradeWithBucket(reach)

	p := s.restoreBucket(reach)
	s.WaitSigned(p, records)
	s.wantState(p, "--data-dir", s.Data)
	s.WantStatus(p, "/cached-only"+zipAt(firstVersion("example.com/later")), http.StatusOK)
	s.wantWrites(p, "restored", "--data-dir", s.Data)
}

// The backup is at feature level 23, but the bucket has later records that need level 24.
func TestRestoreFromBeforeTheMigration(t *testing.T) {
	t.Parallel()
	isLastWithLegacyRecords := func(r harness.PastRelease) bool { return r.Level == levelOfNewRecords-1 }
	release := harness.Releases[slices.IndexFunc(harness.Releases, isLastWithLegacyRecords)]
	s := storedBucket.open(t, release, storedBucket.archive(release))
	reach := s.serveBucket()
	records := s.upgradeWithBucket(reach)

	p := s.restoreBucket(reach, "--at", s.notes.End.Format(time.RFC3339Nano))
	s.WaitSigned(p, records)
	s.wantRecords(p)
	s.wantWrites(p, "restored", "--data-dir", s.Data)
}
