package e2e

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// branchOffice is a company's centre, and a link to it that the test can watch and cut.
type branchOffice struct {
	*harness.Company
	centre *harness.Process
	link   *httptest.Server
	dir    string // the data directory of the edge
	token  string // its token file

	target atomic.Pointer[url.URL] // nil: the link is cut
	silent atomic.Bool             // the link takes requests, and never answers
	forged sync.Map                // bodies that the link sends in place of the centre's, by path
	mu     sync.Mutex
	asked  map[string]int // guarded by mu; requests on the link, by path
}

// newBranchOffice starts the centre, and gives the edge a token with the right read.
func newBranchOffice(t *testing.T, read string) *branchOffice {
	o := &branchOffice{Company: harness.NewCompany(t, 0), asked: map[string]int{}}
	o.dir = filepath.Join(o.Dir, "edge")
	forward := quietProxy(func() *url.URL { return o.target.Load() })
	o.link = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if o.silent.Load() {
			io.Copy(io.Discard, r.Body) // or the server does not notice that the edge leaves
			<-r.Context().Done()
			return
		}
		if o.target.Load() == nil {
			http.NotFound(w, r) // as a load balancer without nodes does
			return
		}
		o.mu.Lock()
		o.asked[r.URL.Path]++
		o.mu.Unlock()
		if body, ok := o.forged.Load(r.URL.Path); ok {
			w.Write(body.([]byte))
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(o.link.Close)
	o.startCentre()
	o.newToken("office", read)
	return o
}

func quietProxy(target func() *url.URL) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{ErrorLog: log.New(io.Discard, "", 0), Rewrite: func(r *httputil.ProxyRequest) {
		if u := target(); u != nil {
			r.SetURL(u)
			r.Out.Host = r.In.Host
		}
	}}
}

func (o *branchOffice) startCentre(args ...string) {
	o.centre = o.Start(append(args, o.PrivateFlag())...)
	o.connect()
}

func (o *branchOffice) connect() {
	u, _ := url.Parse(o.centre.URL)
	o.target.Store(u)
}

func (o *branchOffice) cut() {
	o.target.Store(nil)
	o.link.CloseClientConnections()
}

func (o *branchOffice) runAtCentre(args ...string) string {
	o.T.Helper()
	return o.MustRun(append(args, "--data-dir", o.Data)...)
}

func (o *branchOffice) newToken(name, read string) {
	o.token = o.Write("edge-token", o.runAtCentre("token", "add", name, "--edge", "--read", read))
}

// launch runs serve with args and the settings that an edge and an obeying follower share.
func (o *branchOffice) launch(args ...string) *harness.Process {
	o.T.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		o.T.Fatal(err)
	}
	args = append([]string{"--edge-token-file", o.token, "--data-dir", o.dir, "--sumdb", o.DB.Key(), "--drain-delay", "0s"}, args...)
	p, err := harness.Launch(o.Bin, o.Dir, filepath.Join(o.Dir, "edge.log"), addr, o.Env(), args)
	if err != nil {
		o.T.Fatal(err)
	}
	o.T.Cleanup(p.Kill)
	return p
}

func (o *branchOffice) waitReady(p *harness.Process) *harness.Process {
	o.T.Helper()
	if err := p.WaitReady(time.Minute); err != nil {
		o.T.Fatal(err)
	}
	return p
}

func (o *branchOffice) startEdge(args ...string) *harness.Process {
	o.T.Helper()
	return o.waitReady(o.launch(append([]string{"--edge", o.link.URL, "--cache-size", "1MB"}, args...)...))
}

func zipAt(m module.Version) string { return harness.ArtifactPath(m, artifact.Zip) }

func modAt(m module.Version) string { return harness.ArtifactPath(m, artifact.Mod) }
