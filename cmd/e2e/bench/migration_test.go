//go:build bench && linux

package bench

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/sumdb/own"
	"modmirror/sumdb/sumdbtest"
)

const legacyRecords = 100_000

// TestBenchMigration is run by `make bench-migration`. Three nodes with a bucket replace the legacy
// records of their private checksum database, while a client looks up new versions at a follower.
func TestBenchMigration(t *testing.T) {
	s := harness.NewCompany(t, 3)
	s.UsePlainBinary()
	startWithLegacyRecords(s)

	follower := s.Nodes[(slices.Index(s.Nodes, s.WaitLeader())+1)%len(s.Nodes)]
	status := func() *own.Status {
		var st api.Status
		if err := json.Unmarshal([]byte(s.WantStatus(follower.Process, "/status", http.StatusOK)), &st); err != nil {
			t.Fatal(err)
		}
		return st.OwnSumDB
	}
	pace := time.Tick(250 * time.Millisecond)
	lookUpNew := func(name string) float64 {
		<-pace
		return timed(t, follower.URL+harness.CompanyDB+"/lookup/"+s.AddPublic(name).String())
	}

	s.WaitWithin(5*time.Minute, "a head for the legacy records",
		func() bool { return status().Names[0].Signed >= legacyRecords }, follower.Output)
	begin := time.Now()

	var during, after []float64
	for status().Migration != nil {
		during = append(during, lookUpNew(fmt.Sprint("during", len(during))))
	}
	s.WaitSigned(follower.Process, int64(2*legacyRecords+len(during)))
	fmt.Printf("migration of %d records: %.0f s (aim: 600 s)\n", legacyRecords, time.Since(begin).Seconds())

	for i := range 40 {
		after = append(after, lookUpNew(fmt.Sprint("after", i)))
	}
	slices.Sort(during)
	slices.Sort(after)
	fmt.Printf("lookup of a new version, median and maximum: %.0f and %.0f ms; afterwards %.0f and %.0f ms "+
		"(aim: at most 2,000 ms more)\n",
		during[len(during)/2], slices.Max(during), after[len(after)/2], slices.Max(after))
}

// startWithLegacyRecords starts a cluster whose log has legacy records. The nodes get the key last,
// so the migration begins when all of them have the records.
func startWithLegacyRecords(s *harness.Company) {
	bucket := httptest.NewServer(&buckettest.Handler{Memory: &buckettest.Memory{}})
	s.T.Cleanup(bucket.Close)

	writeLegacyRecords(s.T, s.Nodes[0].Dir)
	s.StartNodes()
	s.WaitVoters(len(s.Nodes))
	s.WaitInSync()
	for _, n := range s.Nodes {
		s.MustStop(n.Process)
	}

	secret := s.Write("bucket-key", "test-key")
	s.Source = append(s.Source, s.KeyFlag(), "--own-sumdb-bucket", "--bucket", "s3://test",
		"--bucket-endpoint", bucket.URL, "--bucket-access-key-file", secret, "--bucket-secret-key-file", secret)
	s.StartNodes()
}

func writeLegacyRecords(t *testing.T, dir string) {
	node, err := replicate.Open(t.Context(), replicate.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { report(t, node.Close()) }()

	var records []artifact.Logged
	for id := range int64(legacyRecords) {
		m := module.Version{Path: fmt.Sprintf("example.com/organisation/module-%07d", id), Version: "v1.23.10"}
		records = append(records, artifact.Logged{
			ID: id, Module: m, ZipSum: sumdbtest.Sum(m.String()), ModSum: sumdbtest.Sum(m.Path),
			Source: artifact.Source{Database: harness.DatabaseName, ID: 70e6, TreeSize: 75e6},
		})
	}

	for batch := range slices.Chunk(records, 1000) {
		if err := node.Own.Adopt(t.Context(), batch); err != nil {
			t.Fatal(err)
		}
	}
}
