package git

import (
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

// If the last copy of a zip is damaged, the mirror makes it again, and accepts only the published
// bytes. So a new compressor must not change them.
func TestZipHasTheBytesOfEarlierReleases(t *testing.T) {
	t.Parallel()
	const want = "80da2060c49356233edec7d2e87a84c2b314787ea1e1612a73837444f1bb745b" // made by 0.11.0

	// Compressors agree on tiny files, so these have several sizes.
	var files strings.Builder
	files.WriteString("go.mod: module github.com/acme/app")
	for _, lines := range []int{3, 30, 300, 3000} {
		fmt.Fprintf(&files, "\nsize%d.go: package app", lines)
		for i := range lines {
			fmt.Fprintf(&files, `\nfunc F%x() int { return %d }`, i*i, i*i*i)
		}
	}
	r := newRig(t)
	r.commit("acme/app", files.String(), "v1.0.0")

	zip, err := r.source().Zip(t.Context(), module.Version{Path: "github.com/acme/app", Version: "v1.0.0"})
	if err != nil {
		t.Fatal(err)
	}
	defer zip.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, zip); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%x", sum.Sum(nil)); got != want {
		t.Errorf("the zip has the SHA-256 %s, want %s; keep the previous version of the compressor", got, want)
	}
}
