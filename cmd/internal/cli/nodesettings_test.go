//go:build linux || darwin

package cli

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
)

// A command takes the node's way to a bucket only for that bucket, and never its data directory.
func TestBucketSettingsOfTheNode(t *testing.T) {
	places, dir := runfile.Places, t.TempDir()
	t.Cleanup(func() { runfile.Places = places })
	runfile.Places = func() []runfile.Place { return []runfile.Place{{Dir: dir, Trusted: true}} }
	started := &runfile.Started{Dir: dir}
	for name, value := range map[string]string{"bucket": "s3://acme/prod", "bucket-access-key-file": "id", "data-dir": dir} {
		started.Settings = append(started.Settings, runfile.Setting{Name: name, Values: []string{value}, Source: config.FromFlag})
	}
	withdraw, err := runfile.Announce(runfile.Node{DataDir: t.TempDir(), Server: "http://localhost:1", Started: started}, "id")
	if err != nil {
		t.Fatal(err)
	}
	defer withdraw()
	for source, want := range map[string]string{"s3://acme/weekly": filepath.Join(dir, "id"), "s3://other/prod": "", "/backups": ""} {
		cmd, _, _ := Root(config.Build{}).Find([]string{"restore"})
		cmd.SetErr(io.Discard)
		err := cmd.PreRunE(cmd, []string{source})
		if got := cmd.Flag("bucket-access-key-file").Value.String(); err != nil || got != want || cmd.Flag("data-dir").Changed {
			t.Errorf("restore %s has the key file %q, want %q; --data-dir %s: %v", source, got, want, cmd.Flag("data-dir").Value, err)
		}
	}
}

func TestCredentialFilesOfAnotherUsersNode(t *testing.T) {
	for _, name := range []string{"bucket-access-key-file", "edge-token-file"} {
		setting := runfile.Setting{Name: name, Values: []string{filepath.Join(t.TempDir(), "secret")}}
		n := localNode{started: &runfile.Started{OtherUser: true, Settings: []runfile.Setting{setting}}}
		cmd, _, _ := Root(config.Build{}).Find([]string{"doctor"})
		if err := n.load(cmd.Flags(), io.Discard); err == nil || !strings.Contains(err.Error(), "another user") {
			t.Errorf("load with --%s: %v, want a refusal", name, err)
		}
	}
}
