//go:build clouds && bench

package clouds

import (
	"crypto/rand"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// TestBenchTransfer moves 500 MB from a file and back, through a node's client and through curl.
func TestBenchTransfer(t *testing.T) {
	const size, rounds = 500_000_000, 3
	file := must(os.Create(filepath.Join(t.TempDir(), "zip")))
	defer file.Close()
	must(io.CopyN(file, rand.Reader, size))

	for _, service := range []bucket.Service{bucket.Google, bucket.Azure} {
		c := newCloud(t, service)
		store := c.open(rest.Config{Endpoint: c.direct, SecretKeyFile: c.keyFile})
		objects := "/storage/v1/b/" + c.address.Bucket + "/o"
		upload := []string{"-X", "POST", c.direct + "/upload" + objects + "?uploadType=media&name=prod/zip"}
		download := c.direct + objects + "/prod%2Fzip?alt=media"
		if c.isAzure() {
			download = c.direct + "/" + c.address.Bucket + "/prod/zip?" + c.newSAS("rw", time.Hour)
			upload = []string{"-H", "x-ms-blob-type: BlockBlob", download}
		}

		times := map[string][]float64{}
		measure := func(name string, transfer func() error) {
			start := time.Now()
			wantSuccess(t, name, transfer())
			times[name] = append(times[name], time.Since(start).Seconds())
		}
		curl := func(args ...string) func() error {
			return exec.CommandContext(t.Context(), "curl", append(args, "--fail", "--silent")...).Run
		}

		self := []int{os.Getpid()}
		before := must(harness.MemoryOf(self, "VmRSS"))
		for range rounds {
			measure("curl upload", curl(append(upload, "-T", file.Name())...))
			measure("upload", func() error { return store.Put(t.Context(), "zip", io.NewSectionReader(file, 0, size), size) })
			measure("curl download", curl(download))
			measure("download", func() error {
				body, _, err := store.Get(t.Context(), "zip")
				if err != nil {
					return err
				}
				defer body.Close()
				_, err = io.CopyN(struct{ io.Writer }{io.Discard}, body, size) // with the usual buffer of io.Copy
				return err
			})
		}

		median := func(name string) float64 { return slices.Sorted(slices.Values(times[name]))[rounds/2] }
		for _, name := range []string{"upload", "download"} {
			ours, theirs := median(name), median("curl "+name)
			t.Logf("%s %s: %.2f s, curl %.2f s, ratio %.2f", service, name, ours, theirs, ours/theirs)
		}
		t.Logf("%s: %.0f MB more memory at the peak", service, must(harness.MemoryOf(self, "VmHWM"))-before)
	}
}
