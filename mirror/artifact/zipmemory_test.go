//go:build long

package artifact_test

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

func zipOfNames(n int, format string) *bytes.Reader {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := range n {
		z.CreateRaw(&zip.FileHeader{Name: "example.com/m@v1.0.0/" + fmt.Sprintf(format, i)})
	}
	z.Close()
	return bytes.NewReader(b.Bytes())
}

func TestZipMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	usual := zipOfNames(100_000, strings.Repeat("folder/", 14)+"%d.go")
	if err := artifact.CheckZipMemory(usual, usual.Size()); err != nil {
		t.Errorf("100,000 files that share their folders: %v", err)
	}
	for name, z := range map[string]*bytes.Reader{
		"many files":   zipOfNames(250_000, "%d"),
		"many folders": zipOfNames(500, "%d/"+strings.Repeat("A/", 600)+"x"),
	} {
		if err := artifact.CheckZipMemory(z, z.Size()); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: %v, want a refusal", name, err)
		}
		release, err := artifact.ReserveZip(t.Context(), z, z.Size())
		if err != nil {
			t.Fatalf("%s, stored by an earlier release: %v", name, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		if _, err := artifact.ReserveZip(ctx, usual, usual.Size()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a zip beside one with %s: %v, want it to wait", name, err)
		}
		cancel()
		release()
	}
}

func TestCheckZipOfManyEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	compareWithDirhash(t, map[string][]byte{"200,001 entries": mirrortest.ManyEntries(hello, 200_001)})
}
