//go:build long

package e2e

import (
	"bytes"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// oldNode is a stopped node with one public version, and three uploads of which one is removed.
type oldNode struct {
	*harness.Company
	config        string
	dir           string
	public        module.Version
	emptyCatalog  []byte // from before the uploads
	first, second module.Version
	removed       module.Version
}

const oldNodeMod = "module sdk.example.com/lib\n\ngo 1.27\n"

func (oldNode) zip(mv module.Version) []byte {
	return mirrortest.Zip(mv, map[string]string{"go.mod": oldNodeMod, "lib.go": "package lib // " + mv.Version})
}

func newOldNode(t *testing.T) *oldNode {
	s := harness.NewCompany(t, 0)
	lib := func(version string) module.Version {
		return module.Version{Path: "sdk.example.com/lib", Version: version}
	}
	o := &oldNode{
		Company: s,
		config:  "--config=" + s.Write("uploads.yaml", "private: [{match: sdk.example.com, uploads: true, read: anyone}]"),
		dir:     s.Data,
		public:  s.AddPublic("lib"),
		first:   lib("v1.0.0"),
		second:  lib("v1.1.0"),
		removed: lib("v1.2.0"),
	}

	p := s.Start(o.config)
	token := strings.TrimSpace(s.MustRun("token", "add", "release", "--publish", "sdk.example.com", "--data-dir", s.Data))
	s.MustStop(p)
	o.emptyCatalog = []byte(harness.ReadFile(t, filepath.Join(o.dir, "catalog.db")))

	p = s.Start(o.config)
	s.WantStatus(p, zipAt(o.public), http.StatusOK)
	for _, mv := range []module.Version{o.first, o.second, o.removed} {
		if status, body := harness.Upload(p.URL, token, bytes.NewReader(o.zip(mv))); status != http.StatusCreated {
			t.Fatalf("upload of %s: got %d %q, want 201", mv, status, body)
		}
	}
	s.MustRun("remove", o.removed.String(), "--reason", "a secret", "--data-dir", s.Data)
	s.MustStop(p)
	return o
}

// importCopy imports a damaged copy of the node into a new mirror, which it returns with the output.
func (o *oldNode) importCopy(damage func(dir string) (from string), wantCode int) (*harness.Process, string) {
	t := o.T
	t.Helper()
	dir := filepath.Join(t.TempDir(), "old")
	if err := os.CopyFS(dir, os.DirFS(o.dir)); err != nil {
		t.Fatal(err)
	}
	from := damage(dir)
	before := harness.Tree(t, dir)

	o.Data = filepath.Join(t.TempDir(), "data")
	p := o.Start(o.config)
	out, code := o.RunWithExitCode("import", from, "--data-dir", o.Data)
	if code != wantCode {
		t.Errorf("import: got exit code %d, want %d:\n%s", code, wantCode, out)
	}
	if !maps.Equal(harness.Tree(t, dir), before) {
		t.Error("the import has changed the old data")
	}
	return p, out
}

func (o *oldNode) wantServed(p *harness.Process, versions ...module.Version) {
	o.T.Helper()
	var list string
	for _, mv := range versions {
		o.WantResponse(p, zipAt(mv), http.StatusOK, string(o.zip(mv)))
		o.WantResponse(p, modAt(mv), http.StatusOK, oldNodeMod)
		list += mv.Version + "\n"
	}
	if got := o.WantStatus(p, "/sdk.example.com/lib/@v/list", http.StatusOK); got != list {
		o.T.Errorf("the list is %q, want %q", got, list)
	}
}

// The restored node knows from the bucket that the upload exists, and so never says that it does not.
func TestImportRescuesAnUploadThatTheBucketHasToo(t *testing.T) {
	t.Parallel()
	r := newRestoreRun(t, firstSeedWithBucket)
	form, source := restoreForm{goesBack: true}, filepath.Join(r.Dir, "backup")
	r.upload()
	r.remove()
	r.backUp(form, source)
	r.upload()
	r.waitBucket()
	r.MustStop(r.node)

	out := r.restore(form, source)
	r.start()
	reader, lost := harness.CompanyLogin(r.node, r.publisher), r.uploads[1]
	r.WaitStatus(reader, zipAt(lost.Version), http.StatusServiceUnavailable)
	r.followSteps(out, accident{knownUntil: r.step})
	r.WantResponse(reader, zipAt(lost.Version), http.StatusOK, string(lost.zip))
}

// Once the restored cluster writes to the bucket, the latest state there lacks the upload too.
func TestStepsRescueAnUploadThatOnlyTheBucketHas(t *testing.T) {
	t.Parallel()
	r := newRestoreRun(t, firstSeedWithBucket)
	form := restoreForm{goesBack: true}
	r.backUp(form, restoreBucket)
	r.upload()
	r.waitBucket()
	r.MustStop(r.node)
	if err := os.RemoveAll(r.Data); err != nil {
		t.Fatal(err)
	}

	out := r.restore(form, restoreBucket)
	r.start()
	r.addToken()
	r.waitBucket()
	r.followSteps(out, accident{knownUntil: r.step})

	lost := r.uploads[0]
	r.WantResponse(harness.CompanyLogin(r.node, r.publisher), zipAt(lost.Version), http.StatusOK, string(lost.zip))
}

func TestImportRescuesTheIntactVersionsOfAStoppedNode(t *testing.T) {
	t.Parallel()
	o := newOldNode(t)
	blobOf := func(dir string, zip []byte) string { return filepath.Join(dir, blobFile(artifact.DigestOf(zip))) }

	o.Subtest("an upload stays an upload, and a removed one stays away", func(*testing.T) {
		p, out := o.importCopy(func(dir string) string { return dir }, 0)
		o.WantContains(out, "stopped node", "3 imported", "0 left out")
		o.wantServed(p, o.first, o.second)
		o.WantStatus(p, "/cached-only"+zipAt(o.public), http.StatusOK)
		o.WantContains(o.MustRun("audit", "--actor", "release", "--data-dir", o.Data), o.first.String())

		out, _ = o.RunWithExitCode("import", o.Data, "--data-dir", o.Data)
		o.WantContains(out, "a node runs on "+o.Data)
	})

	o.Subtest("damaged zips are named, until the mirror has them", func(t *testing.T) {
		var damaged string
		p, out := o.importCopy(func(dir string) string {
			harness.RotBlob(t, blobOf(dir, o.zip(o.first)))
			replace(t, blobOf(dir, o.Upstream.Artifact(o.public, artifact.Zip)), nil)
			damaged = dir
			return dir
		}, 1)
		o.WantContains(out, "damaged    "+o.first.String(), "damaged    "+o.public.String(), "another node's directory")
		o.wantServed(p, o.second)

		o.MustRun("import", o.dir, "--data-dir", o.Data)
		o.wantServed(p, o.first, o.second)
		o.WantContains(o.MustRun("import", damaged, "--data-dir", o.Data), "3 already stored")
	})

	o.Subtest("damaged rows cost only their versions", func(t *testing.T) {
		p, out := o.importCopy(func(dir string) string {
			flipAll(t, filepath.Join(dir, "catalog.db"), mirrortest.ZipSum(o.zip(o.first)))
			flipAll(t, filepath.Join(dir, "catalog.db"), o.first.Path+" "+o.first.Version)
			flipAll(t, filepath.Join(dir, "catalog.db"), oldNodeMod)
			return dir
		}, 1)
		o.WantContains(out, "damaged    "+o.first.String())
		o.wantServed(p, o.second)
	})

	o.Subtest("uploads that only the Raft log has", func(t *testing.T) {
		p, _ := o.importCopy(func(dir string) string {
			replace(t, filepath.Join(dir, "catalog.db"), o.emptyCatalog)
			return dir
		}, 0)
		o.wantServed(p, o.first, o.second)
	})

	o.Subtest("a damaged Raft log is reported", func(t *testing.T) {
		p, out := o.importCopy(func(dir string) string {
			replace(t, filepath.Join(dir, "raft", "raft.db"), []byte("damaged"))
			return dir
		}, 1)
		o.WantContains(out, "last changes cannot be read")
		o.wantServed(p, o.first, o.second)
	})

	o.Subtest("without a catalog, the advice keeps the zips", func(t *testing.T) {
		_, out := o.importCopy(func(dir string) string {
			replace(t, filepath.Join(dir, "catalog.db"), []byte("damaged"))
			return dir
		}, 1)
		o.WantContains(out, "without the catalog", "until you have all uploads again")
	})

	o.Subtest("a node that was reset", func(t *testing.T) {
		p, _ := o.importCopy(func(dir string) string {
			o.MustRun("cluster", "reset", "--keep-blobs", "--force", "--yes", "--data-dir", dir)
			aside, _ := filepath.Glob(filepath.Join(dir, "old-node-*"))
			return aside[0]
		}, 0)
		o.wantServed(p, o.first, o.second)
	})
}
