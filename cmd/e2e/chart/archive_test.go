package chart

import (
	"os/exec"
	"path/filepath"
	"testing"

	"helm.sh/helm/v4/pkg/chart/v2/loader"
)

// Helm reads the archive of a release, which has the linked files and names the release's image.
func TestArchive(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "deploy/package/chart.sh", dir)
	cmd.Dir, cmd.Stderr = "../../..", t.Output()
	check(t, cmd.Run())

	source, err := loader.Load("../../../deploy/helm")
	check(t, err)
	packed, err := loader.Load(filepath.Join(dir, "modmirror-"+source.Metadata.Version+".tgz"))
	check(t, err)

	if got, want := packed.Values["image"], "modmirror:"+source.AppVersion(); got != want {
		t.Errorf("the image is %v, want %s", got, want)
	}
	if len(packed.Raw) != len(source.Raw) {
		t.Errorf("the archive has %d files, want %d", len(packed.Raw), len(source.Raw))
	}
	for _, f := range packed.Raw {
		if len(f.Data) == 0 {
			t.Errorf("%s is empty", f.Name)
		}
	}
}
