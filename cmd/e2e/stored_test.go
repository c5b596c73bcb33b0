//go:build long

package e2e

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/catalog"
	"modmirror/sumdb/own"
	"modmirror/sumdb/sumdbtest"
)

// Each release has written its data once, and testdata/releases keeps that. The files
// stored*_test.go have this tree open it. They need neither an old binary nor the git history.

var recordReleases = flag.Bool("release.record", false, "have each release write the data that testdata/releases lacks")

// The feature levels from which releases have a feature.
const (
	levelOfTokens     = 7  // also private modules, the policy and the private checksum database
	levelOfBuckets    = 11 // also bundles, edges, logins and waivers
	levelOfUploads    = 15 // also licence rules
	levelOfNewRecords = 24 // below it, the private checksum database has legacy records
)

// Stored data must not expire, so all that may live for a century does. Waivers and personal tokens
// may not, and their checks depend on the date.
const (
	century      = "36500d"
	waiverDays   = 360
	personalDays = 3650
)

// storedKind is one kind of stored data, such as a bucket.
type storedKind struct {
	name   string
	nodes  int                    // the size of the cluster; 0 for a single node
	exists releaseFilter          // whether a release has this kind; nil if all have it
	record func(s *storedSite)    // has s.old write to s.Dir, and stops all processes
	checks map[string]storedCheck // each gets its own copy of the data
}

type storedCheck = func(s *storedSite)

type releaseFilter = func(r harness.PastRelease) bool

func fromLevel(first int) releaseFilter {
	return func(r harness.PastRelease) bool { return r.Level >= first }
}

func fromRelease(first string) releaseFilter {
	return func(r harness.PastRelease) bool { return semver.Compare("v"+r.Number, "v"+first) >= 0 }
}

func (k storedKind) existsIn(r harness.PastRelease) bool { return k.exists == nil || k.exists(r) }

func (k storedKind) archive(r harness.PastRelease) string {
	return harness.Path("cmd", "e2e", "testdata", "releases", r.Commit, k.name+".tar.zst")
}

// testAllReleases runs the checks on the data of each release that has this kind.
func (k storedKind) testAllReleases(t *testing.T) {
	for _, r := range harness.Releases {
		if !k.existsIn(r) {
			continue
		}

		t.Run(r.Version(), func(t *testing.T) {
			t.Parallel()
			archive := k.archive(r)
			if _, err := os.Stat(archive); errors.Is(err, fs.ErrNotExist) && *recordReleases {
				k.write(t, r, archive)
			}
			k.test(t, r, archive)
		})
	}
}

func (k storedKind) test(t *testing.T, r harness.PastRelease, archive string) {
	for name, check := range k.checks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := k.open(t, r, archive)
			check(s)
			s.wantNothingFetchedAgain()
		})
	}
}

// storedSite is a company whose directory is recorded, or has been unpacked.
type storedSite struct {
	*harness.Company
	release harness.PastRelease
	old     *harness.Site // runs the release; nil in a check
	notes   storedNotes
}

// storedNotes is what a check must know about a recording. Archives have it as JSON, so a field
// keeps its name and its meaning.
type storedNotes struct {
	Public, Private []storedModule // the contents of the sources; Public is in the order of its database
	Dir             string         // where the site was
	End             time.Time      // of the recording

	Token, Revoked, Publisher, Personal string // secrets of tokens
	Waiver                              string // its id
	SigningKey                          string
	Records, PublicRecords              int64  // of the private checksum database
	LoginURL                            string // the mirror's URL in the settings of a laptop
	GoSettings                          string // of that laptop, before the login
}

// storedModule has the files of a version, because another Go release may compress a zip differently.
type storedModule struct {
	module.Version
	Info, Mod, Zip []byte
}

const notesFile = "notes.json"

// newSite returns a site without modules and without a signing key.
func (k storedKind) newSite(t *testing.T, r harness.PastRelease) *storedSite {
	t.Helper()
	c := harness.NewCluster(t, k.nodes)
	c.DB = sumdbtest.NewRepeatable(harness.DatabaseName)
	c.Upstream.Mount("/sumdb/"+harness.DatabaseName, c.DB)
	c.Source = []string{"--upstream", c.Upstream.URL(), "--sumdb", c.DB.Key()}

	company := &harness.Company{PolicySite: harness.PolicySite{Cluster: c}, Vault: mirrortest.New()}
	t.Cleanup(company.Vault.Close)
	return &storedSite{Company: company, release: r}
}

// write has a release write its data, and packs that.
func (k storedKind) write(t *testing.T, r harness.PastRelease, archive string) {
	t.Helper()
	s := k.newSite(t, r)
	s.old = releaseSite(s.Site, r)
	var err error
	s.Key, err = own.CreateKey(harness.CompanyName, s.file("sumdb.key"), "")
	s.must(err)

	k.record(s)
	if t.Failed() {
		t.FailNow()
	}

	s.notes.Dir, s.notes.End = s.Dir, time.Now()
	s.notes.Public = saveModules(s.Upstream, s.DB.Versions())
	s.notes.Private = saveModules(s.Vault, s.Vault.Versions())
	notes, err := json.MarshalIndent(s.notes, "", "\t")
	s.must(err)
	s.Write(notesFile, string(notes))
	s.must(packDir(s.Dir, archive))
}

func saveModules(source *mirrortest.Upstream, versions []module.Version) (saved []storedModule) {
	for _, m := range versions {
		if !slices.Contains(source.Versions(), m) {
			continue
		}
		saved = append(saved, storedModule{Version: m, Info: source.Artifact(m, artifact.Info),
			Mod: source.Artifact(m, artifact.Mod), Zip: source.Artifact(m, artifact.Zip)})
	}
	return saved
}

// open unpacks an archive, and gives the sources the contents that they had.
func (k storedKind) open(t *testing.T, r harness.PastRelease, archive string) *storedSite {
	t.Helper()
	s := k.newSite(t, r)
	if err := unpackDir(archive, s.Dir); err != nil {
		t.Fatalf("%v; for a new release, run make record-data", err)
	}
	s.must(json.Unmarshal([]byte(harness.ReadFile(t, s.file(notesFile))), &s.notes))

	var err error
	s.Key, err = own.ReadKey(s.file("sumdb.key"))
	s.must(err)

	for _, m := range s.notes.Public {
		s.Upstream.AddZip(m.Version, m.Zip, m.Mod, m.Info)
		zip, mod := s.Upstream.Sums(m.Version)
		s.DB.Add(m.Version, zip, mod)
	}
	for _, m := range s.notes.Private {
		s.Vault.AddZip(m.Version, m.Zip, m.Mod, m.Info)
	}
	return s
}

// wantNothingFetchedAgain verifies that the recorded versions came from the stored data.
func (s *storedSite) wantNothingFetchedAgain() {
	s.T.Helper()
	for _, m := range slices.Concat(s.notes.Public, s.notes.Private) {
		for _, path := range []string{zipAt(m.Version), modAt(m.Version)} {
			if n := s.Upstream.Count(path) + s.Vault.Count(path); n != 0 {
				s.T.Errorf("the source got %d requests for %s, want 0", n, path)
			}
		}
	}
	if n := s.UpstreamRequests(harness.CompanyHost); n != 0 {
		s.T.Errorf("the public upstream got %d requests for private modules, want 0", n)
	}
}

func (s *storedSite) must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

func (s *storedSite) file(name string) string { return filepath.Join(s.Dir, name) }

func (s *storedSite) has(level int) bool { return s.release.Level >= level }

// lasts reports whether something that was recorded with this lifetime is certainly still valid.
func (s *storedSite) lasts(days int) bool {
	return time.Now().Before(s.notes.End.AddDate(0, 0, days-1))
}

// hasEnded reports whether something that was recorded with this lifetime has certainly expired.
func (s *storedSite) hasEnded(days int) bool {
	return time.Now().After(s.notes.End.AddDate(0, 0, days+1))
}

// serveFlags returns the flags for the features of the release.
func (s *storedSite) serveFlags() []string {
	var flags []string
	switch {
	case s.has(levelOfUploads):
		flags = []string{s.KeyFlag(), privateFlagWithUploads(s.Company)}
	case s.has(levelOfTokens):
		flags = []string{s.KeyFlag(), s.PrivateFlag()}
	}

	if s.old == nil {
		return append(flags, "--audit-keep="+century, "--ledger-keep="+century)
	}
	if s.has(levelOfBuckets) {
		flags = append(flags, fmt.Sprintf("--personal-token-max=%dd", personalDays))
	}
	return flags
}

// addToken has the release create a token that never expires. The last flags reach the node.
func (s *storedSite) addToken(name string, flags ...string) string {
	s.T.Helper()
	return strings.TrimSpace(s.old.MustRun(append([]string{"token", "add", name, "--expires=never"}, flags...)...))
}

// laptop returns a client that keeps its tree heads, tiles and modules in the recording.
func (s *storedSite) laptop(proxy string) *harness.CompanyLaptop {
	return s.Laptop(proxy, nil, "GOPATH="+s.file("gopath"), "GOFLAGS=-modcacherw")
}

// download has the go command prove that the tree head of p extends the one that it remembers.
func (s *storedSite) download(p *harness.Process, m module.Version) {
	s.T.Helper()
	s.must(s.laptop(p.URL).Run("mod download "+m.String(), ""))
}

// reachNewestLevel waits until p has the newest feature level. It ends a rollback window, with a
// command that the flags of target direct to p.
func (s *storedSite) reachNewestLevel(p *harness.Process, target ...string) {
	s.T.Helper()
	var body string
	isNewest := func() bool {
		var status api.Status
		body = s.WantStatus(p, "/status", http.StatusOK)
		s.must(json.Unmarshal([]byte(body), &status))

		if status.Rollback != nil {
			s.MustRun(append([]string{"cluster", "finalize", "--yes"}, target...)...)
		}
		return status.Node.Level == catalog.NewestLevel
	}
	s.WaitFor("the newest feature level", isNewest, func() string { return body })
}

// migratedRecords returns the size of the private checksum database once each legacy record has
// its replacement.
func (s *storedSite) migratedRecords() int64 {
	if s.has(levelOfNewRecords) {
		return s.notes.Records
	}
	return s.notes.Records + s.notes.PublicRecords
}

// wantVerifiedByNewestClient checks that x/mod's client accepts the records that p serves.
func (s *storedSite) wantVerifiedByNewestClient(p *harness.Process, versions ...module.Version) {
	s.T.Helper()
	for _, m := range versions {
		if err := newCompanyClient(s.Company, []*harness.Process{p}, 1).verify(m); err != nil {
			s.T.Error(err)
		}
	}
}
