//go:build kubernetes

package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/upstream/git/gittest"
	"modmirror/sumdb/sumdbtest"
)

const gitToken = gittest.Password

// sources is a host that pods can reach. It has an upstream with its checksum database, git
// repositories and the bucket acme-modmirror.
type sources struct {
	host     string
	ca       *harness.Authority
	upstream *mirrortest.Upstream
	db       *sumdbtest.Database
	git      *gittest.Host
	modules  atomic.Int32
}

var hostCount atomic.Int32

func newSources(t *testing.T) *sources {
	n := hostCount.Add(1)
	s := &sources{
		host:     fmt.Sprintf("host%d.example.test", n),
		ca:       harness.NewAuthority(t, t.TempDir()),
		upstream: mirrortest.New(),
		db:       sumdbtest.New(harness.DatabaseName),
		git:      gittest.New(t),
	}
	t.Cleanup(s.upstream.Close)
	s.upstream.Mount("/sumdb/"+s.db.Name(), s.db)
	s.db.Grow(1)
	s.git.Mux.Handle("/proxy/", http.StripPrefix("/proxy", s.upstream))
	s.git.Mux.Handle("/acme-modmirror/", &buckettest.Handler{Memory: new(buckettest.Memory)})

	listener, err := net.Listen("tcp", fmt.Sprintf("198.18.1.%d:443", n))
	must(t, err)
	certificates := []tls.Certificate{s.ca.Server("sources", s.host)}
	server := &http.Server{Handler: s.git.Mux, TLSConfig: &tls.Config{Certificates: certificates}}
	go server.ServeTLS(listener, "", "")
	t.Cleanup(func() { server.Close() })
	return s
}

func (s *sources) url() string           { return "https://" + s.host + "/proxy" }
func (s *sources) privatePrefix() string { return s.host + "/team" }

// addModules publishes a public and a private module, and returns them as arguments for go.
func (s *sources) addModules() string {
	name := fmt.Sprint("m", s.modules.Add(1))
	s.db.Grow(300) // each tree head has other tiles
	public := s.upstream.Add(fmt.Sprintf("example.com/%s@v1.0.0\n-- go.mod --\nmodule example.com/%[1]s\n", name))
	zip, mod := s.upstream.Sums(public)
	s.db.Add(public, zip, mod)

	private := s.privatePrefix() + "/" + name
	files := map[string]string{"go.mod": "module " + private + "\n"}
	s.git.Create("team/"+name, gittest.Commit{Files: files, Tags: []string{"v1.0.0"}})
	return public.String() + " " + private + "@v1.0.0"
}

// download returns a script that downloads modules with an empty cache.
func (s *site) download(modules string) string {
	proxy, _ := url.Parse(s.proxy)
	proxy.User = url.UserPassword("token", s.token)
	return fmt.Sprintf(`GOPATH=$(mktemp -d -p "$PWD") GOTOOLCHAIN=local SSL_CERT_FILE=$CA/ca.pem SSL_CERT_DIR=$CA `+
		"GOPROXY=%s GOSUMDB=%s GONOSUMDB=%s go mod download %s", proxy, s.db.Key(), s.privatePrefix(), modules)
}

// wantDownload waits until DNS and kube-proxy lead to a ready pod. New modules must then download
// at the first attempt.
func (s *site) wantDownload() {
	s.t.Helper()
	s.waitFor(`curl -fsS --max-time 5 --cacert "$CA/ca.pem" ` + s.proxy + "/readyz")
	s.mustRun(s.download(s.addModules()))
}

// wantBuildsDuring starts a download of new modules every few seconds while procedure runs. Each
// must succeed.
func (s *site) wantBuildsDuring(procedure func()) {
	var (
		running sync.WaitGroup
		mu      sync.Mutex
		count   int           // guarded by mu
		slowest time.Duration // guarded by mu
	)
	build := func(script string) {
		began := time.Now()
		if out, err := s.run(script); err != nil {
			s.t.Errorf("the build of %s: %v\n%s", began.Format(time.TimeOnly), err, out)
		}

		mu.Lock()
		defer mu.Unlock()
		count++
		slowest = max(slowest, time.Since(began))
	}

	ctx, stop := context.WithCancel(s.t.Context())
	running.Go(func() {
		for tick := time.Tick(3 * time.Second); ctx.Err() == nil; <-tick {
			script := s.download(s.addModules())
			running.Go(func() { build(script) })
		}
	})
	defer func() {
		stop()
		running.Wait()
		s.t.Logf("%d builds, the slowest in %v", count, slowest.Round(time.Second))
	}()

	procedure()
}
