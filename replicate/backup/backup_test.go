package backup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

func TestManifest(t *testing.T) {
	m := Manifest{Format: manifestFormat, Made: time.Unix(1_700_000_000, 0).UTC(), Version: "v1", Point: catalog.Point{Cluster: "C", Index: 7, Seq: 3},
		Databases: []Database{{Name: "a", Key: "k", Size: 3, Root: "r"}}}
	good, err := m.encode()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := parseManifest(good); err != nil || fmt.Sprint(got) != fmt.Sprint(m) {
		t.Fatalf("parseManifest() = %+v, %v", got, err)
	}
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		if _, err := parseManifest(bad); err == nil {
			t.Errorf("with byte %d turned it is accepted: %q", i, bad)
		}
		if _, err := parseManifest(good[:i]); err == nil {
			t.Errorf("cut at %d it is accepted", i)
		}
	}
	if _, err := parseManifest(append(bytes.Clone(good), '\n')); err == nil {
		t.Error("with a line more it is accepted")
	}
}

// The next backup removes the temporary files of one that was killed as it started.
func TestBackupSweeps(t *testing.T) {
	dir := t.TempDir()
	for _, marked := range []bool{false, true} {
		for _, left := range []string{oldTempPrefix + "1", markerName + disk.TempMark + "new"} {
			if err := os.WriteFile(filepath.Join(dir, left), []byte("mod"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		d, lock, err := openBackupDir(t.Context(), dir, plainMarker)
		if err != nil {
			t.Fatalf("marked %v: %v", marked, err)
		}
		if _, _, err := openBackupDir(t.Context(), dir, plainMarker); !errors.Is(err, replicate.ErrLocked) {
			t.Errorf("two at once: %v", err)
		}
		if err := errors.Join(lock.Close(), checkMarker(t.Context(), d, d.marker), d.checkEntries("", []string{markerName, generationsDir})); err != nil {
			t.Errorf("marked %v: %v", marked, err)
		}
	}
}

// A go.mod that is stored as a blob must have the sum in the catalog.
func TestCheckModSum(t *testing.T) {
	mod := []byte("module example.com/large\n")
	if err := checkModSum(bytes.NewReader(mod), artifact.ModSum(mod)); err != nil {
		t.Errorf("checkModSum: %v", err)
	}
	if err := checkModSum(bytes.NewReader(mod[1:]), artifact.ModSum(mod)); err == nil {
		t.Error("checkModSum of other bytes is content")
	}
}
