//go:build slow

package e2e

import (
	"archive/zip"
	"io"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// streamZip returns a module zip with a stored file of the given size, without keeping it anywhere.
func streamZip(size int) io.ReadCloser {
	r, w := io.Pipe()
	go func() {
		const root = "sdk.example.com/big@v1.0.0/"
		z := zip.NewWriter(w)
		f, _ := z.Create(root + "go.mod") // the first writes are buffered
		io.WriteString(f, "module sdk.example.com/big\n")

		f, err := z.CreateHeader(&zip.FileHeader{Name: root + "data"})
		for chunk := make([]byte, 1<<20); size > 0 && err == nil; size -= len(chunk) {
			_, err = f.Write(chunk[:min(size, len(chunk))])
		}
		w.CloseWithError(z.Close())
	}()
	return r
}

func TestLargestUploadPassesBalancersInLittleMemory(t *testing.T) {
	s := harness.NewCompany(t, 0)
	s.UsePlainBinary()
	p := s.Start(s.PrivateFlag("{match: sdk.example.com, uploads: true}"))
	token := strings.TrimSpace(s.MustRun("token", "add", "release", "--publish", "*", "--data-dir", s.Data))
	node := strings.TrimPrefix(p.URL, "http://")
	before := harness.RSS(t, p, "VmRSS")

	for program := range harness.BalancerFiles {
		url := startBalancer(t, program, []string{node, node, node}, nil)
		if status, body := harness.Upload(url, token, streamZip(artifact.MaxZip-1024)); status != http.StatusCreated {
			t.Errorf("upload through %s = %d %q, want 201", program, status, body)
		}
	}
	if status, body := harness.Upload(p.URL, token, streamZip(artifact.MaxZip)); status != http.StatusRequestEntityTooLarge {
		t.Errorf("upload of unknown length above the limit = %d %q, want 413", status, body)
	}

	added := harness.RSS(t, p, "VmHWM") - before
	t.Logf("the uploads added %.0f MB of memory", added)
	if added > 64 {
		t.Errorf("added memory = %.0f MB, want at most 64", added)
	}
}
