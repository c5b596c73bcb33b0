//go:build clouds

package clouds

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

func TestImportBackupAndRestore(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		s, athens := harness.NewCompany(t, 0), newCloud(t, c.address.Service)
		athens.address.Prefix = ""
		m := s.Add("example.com/Big@v2.0.0+incompatible\n-- a.go --\npackage a\n")
		check(put(t, athens.store(), "lease/"+m.String(), ""))
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			check(put(t, athens.store(), m.Path+"/@v/"+m.Version+"."+k.String(), string(s.Upstream.Artifact(m, k))))
		}

		p := s.Start("--no-look-ahead")
		out := s.MustRun(athens.flags("import", athens.address.String(), "--data-dir", s.Data)...)
		s.WantContains(out, "1 imported", "0 left out")
		onS3 := s.Write("node.yaml", "{bucket: 's3://acme/prod', bucket-region: home, bucket-access-key-file: id}")
		s.MustRun(c.flags("backup", c.address.String(), "--data-dir", s.Data, "--config", onS3)...)
		s.MustStop(p)

		s.Data = filepath.Join(s.Dir, "restored")
		s.MustRun(c.flags("restore", c.address.String(), "--sumdb", s.DB.Key(), "--data-dir", s.Data)...)
		s.WantStatus(s.Start(), "/example.com/!big/@v/v2.0.0+incompatible.zip", http.StatusOK)
		if n := s.UpstreamRequests(".zip"); n > 0 {
			t.Errorf("the upstream got %d requests for zips, want 0", n)
		}
	})
}

// enableSoftDelete lists each deleted object for a request that includes soft-deleted ones.
func (c *cloud) enableSoftDelete() {
	var deleted sync.Map
	c.handle(func(w http.ResponseWriter, r *http.Request) {
		if _, name, _ := strings.Cut(r.URL.Path, "/prod/"); r.Method == http.MethodDelete {
			deleted.Store("prod/"+name, true)
		}

		query := r.URL.Query()
		key := query.Get("prefix")
		switch _, isDeleted := deleted.Load(key); {
		case isDeleted && query.Get("softDeleted") == "true":
			fmt.Fprintf(w, `{"kind": "storage#objects", "items": [{"name": %q, "softDeleteTime": "2026-03-02T15:04:05Z"}]}`, key)
		case isDeleted && strings.Contains(query.Get("include"), "deleted"):
			fmt.Fprint(w, azureListing(key, "<Deleted>true</Deleted>", ""))
		default:
			c.emulator.ServeHTTP(w, r)
		}
	})
}

// doctor returns the command's output. Its exit code also depends on the machine.
func (s site) doctor(c *cloud) string {
	out, _ := s.Site.RunWithExitCode(append(c.flags("doctor", "--bucket", c.address.String(), "--timeout", "1m",
		"--module", "example.com/hello", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"), s.Flags()...)...)
	return out
}

func TestDoctorAndRemoveReportSoftDelete(t *testing.T) {
	eachCloud(t, func(t *testing.T, c *cloud) {
		s, note := newSite(t, 1), c.pick("soft delete duration", "undelete the blob")
		out := s.doctor(c)
		s.WantContains(out, "honours conditional writes", c.pick("storage.objects.delete works", "blobs/delete works"))
		if strings.Contains(out, note) || strings.Contains(out, "FAIL  bucket") {
			t.Errorf("doctor finds fault with a plain bucket:\n%s", out)
		}

		c.enableSoftDelete()
		s.WantContains(s.doctor(c), "keeps versions", note)

		n, m := s.Nodes[0], s.AddPublic("leak")
		s.start(c.nodeFlags()...)
		s.WantStatus(n.Process, zipPath(m), http.StatusOK)
		s.WaitBucket()

		// The command waits only 15 s for the erasure, and then asks to be repeated.
		s.WaitFor("erasure in the bucket", func() bool {
			var code int
			out, code = s.Site.RunWithExitCode(s.ArgsFor(n, "remove", m.String(), "--reason", "secret")...)
			return code == 0
		}, func() string { return out })
		s.WantContains(out, "still keeps 1 object version", note)
	})
}

func TestSASIsNeverShown(t *testing.T) {
	t.Parallel()
	s, c := newSite(t, 1), newCloud(t, bucket.Azure)
	n, token := s.Nodes[0], c.newSAS("rwdl", time.Hour)
	rewrite(c.keyFile, token)
	s.start(c.nodeFlags()...)
	s.WaitBucket()
	shown := s.doctor(c)

	c.handle(func(w http.ResponseWriter, r *http.Request) { c.refuse(400, "InvalidUri", r.URL.RawQuery)(w, r) })
	s.WaitFor("failure in the log", func() bool { return strings.Contains(n.Output(), "sig=[redacted]") }, n.Output)
	_, status := s.Get(n.Process, "/status")
	c.handle(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	shown += status + s.doctor(c)
	for _, command := range []string{"backup", "restore", "import"} {
		out, _ := s.Site.RunWithExitCode(command, c.address.String()+"?"+token, "--data-dir", n.Dir)
		shown += out
	}

	n.Kill()
	texts := map[string]string{"the output of commands": shown, "the log": n.Output()}
	check(filepath.WalkDir(n.Dir, func(file string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			texts[file] = harness.ReadFile(t, file)
		}
		return err
	}))

	signature := must(url.ParseQuery(token)).Get("sig")
	for name, text := range texts {
		if strings.Contains(text, signature) || strings.Contains(text, url.QueryEscape(signature)) {
			t.Errorf("%s has the signature of the SAS", name)
		}
	}
}
