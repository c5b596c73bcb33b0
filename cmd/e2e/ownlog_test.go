//go:build long

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/sumdb"
)

// privateDir is the data directory of a stopped mirror that holds one private module.
func privateDir(t *testing.T, m module.Version) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	blobs, err := store.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	mod := []byte("module " + m.Path + "\n")
	zip := mirrortest.Zip(m, map[string]string{"go.mod": string(mod), "p.go": "package p\n"})
	man, err := artifact.NewManifest(m, artifact.NewOwnRecord(m, mirrortest.ZipSum(zip), artifact.ModSum(mod)))
	if err != nil {
		t.Fatal(err)
	}
	man.Mod, man.Zip = artifact.RefOf(mod), artifact.RefOf(zip)
	d, err := blobs.Hold(int64(len(zip)))
	if err != nil {
		t.Fatal(err)
	}
	_, errWrite := d.Write(zip)
	_, errCommit := d.Commit()
	_, errPublish := n.Publisher.ProposeManifest(t.Context(), artifact.Publication{Manifest: man, Mod: mod})
	if err := errors.Join(errWrite, errCommit, errPublish, blobs.Close(), n.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// The commands that prove, check and back up public modules also handle those in the cluster's own
// log. None of them claims that a key proves such a module.
func TestCommandsOnPrivateModule(t *testing.T) {
	m := module.Version{Path: "corp.example.com/p", Version: "v1.0.0"}
	dir, backup := privateDir(t, m), filepath.Join(t.TempDir(), "backup")
	for _, tt := range []struct {
		args string
		code int
		want string
	}{
		{"prove --data-dir " + dir + " corp.example.com/p@v1.0.0", 0, "IN THE LOG of this cluster, which signs nothing"},
		{"prove --data-dir " + dir + " --sumdb sum.golang.org corp.example.com/p@v1.0.0", 1, "NOT PROVEN: the proof is by the database \"cluster+"},
		{"fsck --data-dir " + dir, 0, "all is well: 1 module versions, 1 records, 1 blobs"},
		{"backup " + backup + " --data-dir " + dir, 0, "1 module version"},
		{"restore --check " + backup, 0, "served 2 artifacts of 1 module version"},
	} {
		var out bytes.Buffer
		if code := cli.Run(config.Build{}, strings.Fields(tt.args), &out, &out); code != tt.code || !strings.Contains(out.String(), tt.want) {
			t.Errorf("modmirror %s: %d, want %d and %q:\n%s", tt.args, code, tt.code, tt.want, out.String())
		}
	}
	var out, errs bytes.Buffer
	if code := cli.Run(config.Build{}, []string{"prove", "--json", "--data-dir", dir, m.String()}, &out, &errs); code != 0 {
		t.Fatal(errs.String())
	}
	var p sumdb.Proof
	if err := json.Unmarshal(out.Bytes(), &p); err != nil || p.TreeHead != "" || p.CheckOwn(m) != nil {
		t.Errorf("prove --json: %v\n%s", err, out.String())
	}
}

// The mirror of a drill serves private modules only to clients that know its URL.
func TestDrillIsNotOpen(t *testing.T) {
	m := module.Version{Path: "corp.example.com/p", Version: "v1.0.0"}
	at, stop, err := server.StartOffline(t.Context(), config.Build{}, privateDir(t, m), []string{"sum.golang.org"})
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	u, err := url.Parse(at)
	if err != nil {
		t.Fatal(err)
	}
	for base, want := range map[string]int{at: http.StatusOK, "http://" + u.Host: http.StatusNotFound} {
		resp, err := http.Get(base + "/corp.example.com/p/@v/v1.0.0.mod")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s answers %s, want %d", base, resp.Status, want)
		}
	}
}
