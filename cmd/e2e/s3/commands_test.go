//go:build s3

package s3

import (
	"bytes"
	"net/http"
	"path/filepath"
	"testing"

	"filippo.io/age"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/s3"
)

func TestEncryptedBackup(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	all, p := s.addPublic(5), s.Start()
	s.serves(p, all...)
	const second = "s3://" + bucketName + "/copy"
	key := must(age.GenerateHybridIdentity())
	identity := s.Write("identity", key.String()+"\n")
	s.does("backup", second, "--data-dir", s.Data, "--recipient", key.Recipient().String())
	store := s.server.open(second, s3.Config{})
	for o, err := range store.List(t.Context(), "", "") {
		if err != nil || bytes.Contains(read(t.Context(), store, o.Name), []byte("example.com/chain")) {
			t.Errorf("%s has the name of a module (%v)", o.Name, err)
		}
	}
	s.WantContains(s.restore(second, "--check", "--identity", identity), "the backup is good")

	s.MustStop(p)
	s.Upstream.Down(true)
	s.Data = filepath.Join(s.Dir, "restored")
	s.restore(second, "--data-dir", s.Data, "--identity", identity)
	s.serves(s.Start(), all...)
}

func TestImportFromAthens(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	all := append(s.addPublic(3), s.Add("example.com/Big@v2.0.0+incompatible\n-- a.go --\npackage a\n"))
	store := s.server.open("s3://"+bucketName, s3.Config{})
	for _, m := range all {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			data := s.Upstream.Artifact(m, k)
			if err := store.Put(t.Context(), m.Path+"/@v/"+m.Version+"."+k.String(), bytes.NewReader(data), int64(len(data))); err != nil {
				t.Fatal(err)
			}
		}
	}
	p := s.Start("--no-look-ahead")
	s.WantContains(s.does("import", "s3://"+bucketName, "--data-dir", s.Data), "4 imported", "0 left out")
	if n := s.UpstreamRequests(".zip"); n > 0 {
		t.Errorf("the upstream was asked for %d zips", n)
	}
	s.Upstream.Down(true)
	s.serves(p, all[:3]...)
	s.WantStatus(p, "/example.com/!big/@v/v2.0.0+incompatible.zip", http.StatusOK)
}

func TestDoctor(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	args := append([]string{"doctor", "--bucket", address, "--own-sumdb-bucket", "--own-sumdb-key-file", s.Key.File, "--timeout", "1m",
		"--module", "example.com/hello", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"}, append(s.Flags(), s.flags...)...)
	out, _ := s.Site.RunWithExitCode(args...) // the other checks depend on the machine
	s.WantContains(out, "ending in -key from the file "+s.Dir, "honours conditional writes", "s3:ListBucket works",
		"s3:PutObject works", "s3:GetObject works", "s3:DeleteObject works", "s3:ListBucketVersions works")
	for o, err := range s.store.List(t.Context(), "", "") {
		t.Errorf("doctor has left %q (%v)", o.Name, err)
	}
	s.Write("secret-key", "wrong")
	out, code := s.Site.RunWithExitCode(args...)
	if s.WantContains(out, "FAIL  bucket", "SignatureDoesNotMatch"); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
}
