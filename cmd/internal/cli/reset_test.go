package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

// reset lists the data that it keeps before it asks for confirmation.
func TestResetSaysWhatItKeeps(t *testing.T) {
	dir := t.TempDir()
	keep := func(place, content string) {
		t.Helper()
		file := filepath.Join(dir, place, artifact.DigestOf([]byte(content)).String())
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	keep(filepath.Join("blobs", "sha256", artifact.DigestOf([]byte("a blob")).String()[:2]), "a blob")
	kept := func() string {
		var out strings.Builder
		cmd := clusterResetCommand()
		cmd.SetIn(strings.NewReader("no\n"))
		cmd.SetOut(&out)
		if err := (reset{dir: dir, keepBlobs: true}).run(t.Context(), &output{cmd: cmd}); err == nil {
			t.Error("it goes on without a word")
		}
		return out.String()
	}
	if got := kept(); !strings.Contains(got, "Kept: 1 blobs of 6 B, and the tiles.") {
		t.Errorf("it says\n%s", got)
	}
}
