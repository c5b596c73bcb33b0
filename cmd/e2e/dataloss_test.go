//go:build long

package e2e

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
)

// The databases of the only node are deleted while it runs. It stops committing, and its advice saves the data.
func TestFilesOfRunningNodeAreDeleted(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	path := zipAt(s.Add("example.com/m@v1.0.0\n-- go.mod --\nmodule example.com/m\n"))
	p := s.Start()
	zip := s.WantStatus(p, path, http.StatusOK)

	if err := errors.Join(os.Remove(filepath.Join(s.Data, "catalog.db")), os.RemoveAll(filepath.Join(s.Data, "raft"))); err != nil {
		t.Fatal(err)
	}
	s.WaitStatus(p, "/readyz?writes", http.StatusServiceUnavailable)
	s.WantResponse(p, "/status", http.StatusOK, "run modmirror backup")

	saved := filepath.Join(s.Dir, "saved")
	s.MustRun("backup", saved, "--data-dir", s.Data)
	p.Kill()
	s.Data = filepath.Join(s.Dir, "restored")
	s.MustRun("restore", saved, "--data-dir", s.Data, "--sumdb", s.DB.Key())
	p = s.Start("--offline")
	s.WantResponse(p, path, http.StatusOK, zip)

	// The old backup is intact, but the cluster that runs is not in it.
	drill := exec.CommandContext(t.Context(), s.Bin, "restore", "--check", saved, "--sumdb", s.DB.Key())
	drill.Env = append(s.Env(), "MODMIRROR_DATA_DIR="+s.Data)
	if out, err := drill.CombinedOutput(); err == nil || !strings.Contains(string(out), "not of the running cluster") {
		t.Errorf("the drill: %v\n%s", err, out)
	}
}

// No node and no upstream has a zip. An import of a backup brings it back.
func TestLostZipIsImported(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	path, saved := zipAt(s.Add("example.com/m@v1.0.0\n-- go.mod --\nmodule example.com/m\n")), filepath.Join(s.Dir, "saved")
	p := s.Start()
	zip := s.WantStatus(p, path, http.StatusOK)
	s.MustRun("backup", saved, "--data-dir", s.Data)
	s.MustStop(p)
	if err := os.RemoveAll(filepath.Join(s.Data, "blobs")); err != nil {
		t.Fatal(err)
	}

	p = s.Start("--offline")
	s.WantStatus(p, path, http.StatusServiceUnavailable)
	s.MustRun("import", saved, "--data-dir", s.Data)
	s.WantResponse(p, path, http.StatusOK, zip)
}

// The imported store has the files of the lost zip, but has packed them differently.
func TestLostZipIsImportedFromAnotherPacking(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	m := s.Add("example.com/m@v1.0.0\n-- go.mod --\nmodule example.com/m\n")
	p := s.Start()
	repacked := string(mirrortest.Repack([]byte(s.WantStatus(p, zipAt(m), http.StatusOK))))
	s.MustStop(p)
	if err := os.RemoveAll(filepath.Join(s.Data, "blobs")); err != nil {
		t.Fatal(err)
	}

	store := filepath.Join(s.Dir, "store")
	file := filepath.Join(store, zipAt(m))
	err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(repacked), 0o600))
	if err != nil {
		t.Fatal(err)
	}

	p = s.Start("--offline")
	s.WantStatus(p, zipAt(m), http.StatusServiceUnavailable)
	s.MustRun("import", store, "--data-dir", s.Data)
	s.WantResponse(p, zipAt(m), http.StatusOK, repacked)
}

// The bucket loses own/. The drill fails, and the advice in the status keeps GOSUMDB.
func TestOwnRecordsAreLost(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	live, toLive := servedBucket(t)
	serve := append([]string{s.KeyFlag(), "--bucket", "s3://test", "--own-sumdb-bucket"}, toLive...)
	drillSays := func(code int, text string) {
		t.Helper()
		poll.WaitFor(t, "the drill says "+text, func() bool {
			out, got := s.Site.RunWithExitCode(slices.Concat([]string{"restore", "--check", "s3://test", "--sumdb", s.DB.Key()}, toLive)...)
			return got == code && strings.Contains(out, text)
		})
	}
	p := s.Start(serve...)
	drillSays(0, "can continue from its bucket")

	s.MustStop(p)
	for _, name := range live.Names("own/") {
		live.Set(name, nil)
	}
	drillSays(1, "every client would have to change GOSUMDB")

	p = s.Start(serve...)
	poll.WaitFor(t, "the status has the advice", func() bool {
		return strings.Contains(s.WantStatus(p, "/status", http.StatusOK), "modmirror sumdb unbind")
	})
	s.MustRun("sumdb", "unbind", "--yes", "--data-dir", s.Data)
	drillSays(0, "can continue from its bucket")
	if out := s.MustRun("bucket", "take-over", "--data-dir", s.Data); !strings.Contains(out, "nothing is left to do") {
		t.Errorf("take-over of the cluster's own prefix:\n%s", out)
	}
}
