//go:build bench && linux

package bench

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/store/bucket/buckettest"
)

// firstUpload gives a bucket to a node that has UPLOAD (5,000) zips of 12 KB. The bucket is 30 ms
// away, or on loopback, where only the processors and the disk limit the rate.
func (b *bench) firstUpload(t *testing.T) {
	count := positive(t, "UPLOAD", 5000)
	site := harness.NewSite(t)
	site.Bin, site.Dir = b.bin, b.newDir(t)
	site.Data = filepath.Join(site.Dir, "stocked")
	s := harness.MoveSiteOf(site)
	stockMany(s, count)
	p := s.Start()
	s.WantExit(s.ImportCommand("store"), 0)
	s.MustStop(p)

	s3 := harness.StartS3(t, b.newDir(t), minio.MakeBucketOptions{})
	envs := [2][]string{b.delayed(t, s3, 0), b.delayed(t, s3, 30*time.Millisecond)}

	var rates [2]harness.Samples
	for round := range b.rounds {
		for i, env := range envs {
			name := fmt.Sprintf("upload-%d-%d", round, i)
			s.WantExit(s.Command("sh", "-c", "cp -a stocked "+name+" && sync -f stocked"), 0)
			flags := []string{"--offline", "--sumdb", s.DB.Key(), "--data-dir", name, bucketFlag(name)}

			start := time.Now()
			p, err := harness.StartProcess(b.bin, site.Dir, filepath.Join(site.Dir, name+".log"), env, flags)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(p.Kill)

			waitConfirmed(t, p)
			rates[i] = append(rates[i], float64(count)/time.Since(start).Seconds())
			p.Kill()
		}
	}
	b.add(harness.Row{What: "bucket: first upload at 30 ms, zips/s (peer: on loopback)", Peer: rates[0], Mirror: rates[1]})
}

// delayed returns the environment in which each request to s3 takes some time longer.
func (b *bench) delayed(t *testing.T, s3 *harness.S3Server, delay time.Duration) []string {
	proxy := httputil.NewSingleHostReverseProxy(s3.Admin.EndpointURL())
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 128, DisableCompression: true}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.idle(delay)
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	return slices.Concat([]string{harness.NoInternet}, buckettest.Env(server.URL, harness.S3AccessKey, harness.S3SecretKey))
}
