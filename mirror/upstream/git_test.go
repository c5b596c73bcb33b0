package upstream

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/mirror/upstream/git"
)

// One failing repository does not make its entry silent, but a host that does not answer does.
func TestSilentGitHost(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Fatal("git is not installed; on Debian: apt-get install git")
	}
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			http.Error(w, "this repository is broken", http.StatusInternalServerError)
		}
	}))
	defer host.Close()
	clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: []string{"PATH=" + os.Getenv("PATH")}})
	if err != nil {
		t.Fatal(err)
	}
	defer clones.Close()

	failRequests := func(url string) *Private {
		p, err := OpenGit(Repositories{Match: "corp.example/*", URL: url + "/{path}"}, clones, Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Discard)

		for range failuresBeforeProbe {
			if _, err := p.Versions(t.Context(), "corp.example/app"); err == nil || artifact.IsAbsent(err) {
				t.Errorf("Versions at %s = %v, want a failure", url, err)
			}
		}
		return p
	}

	brokenRepo := failRequests(host.URL)
	waitForOutage(t, failRequests("file://"+t.TempDir()+"/unmounted"))
	if err := brokenRepo.Health("", 0).Err(); err != nil {
		t.Errorf("one broken repository is an outage: %v", err)
	}

	host.Close()
	waitForOutage(t, failRequests(host.URL))
}

func TestPlainHTTPNeedsConsent(t *testing.T) {
	clones, err := git.Open(git.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer clones.Close()
	for _, plain := range []bool{false, true} {
		_, err := OpenGit(Repositories{Match: "corp.example/*", URL: "http://git.corp.example/{path}", PlainHTTP: plain}, clones, Config{})
		if (err == nil) != plain {
			t.Errorf("plain-http: %v: %v", plain, err)
		}
	}
}

func TestBusyConnectionToAGitHostIsReplacedEachMinute(t *testing.T) {
	clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: []string{"PATH=" + os.Getenv("PATH")}})
	if err != nil {
		t.Fatal(err)
	}
	defer clones.Close()

	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(memnet.Config{})
		l, err := network.Host("127.0.0.1").Listen("127.0.0.1:80")
		if err != nil {
			t.Fatal(err)
		}
		host := &http.Server{Handler: http.NotFoundHandler()}
		go host.Serve(l)
		defer host.Close()

		p, err := OpenGit(Repositories{Match: "corp.example/*", URL: "http://127.0.0.1/{path}"}, clones, Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Discard()
		var dials atomic.Int32
		p.network.standard.(*egress.Transport).DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
			dials.Add(1)
			return network.Host("client").Dial(ctx, addr)
		}

		client := &http.Client{Transport: p.git.Transport(t.Context(), &url.URL{Scheme: "http", Host: "127.0.0.1"})}
		for range 3 { // after 0, 35 and 70 seconds
			resp, err := client.Head("http://127.0.0.1/")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			time.Sleep(35 * time.Second)
		}
		if got := dials.Load(); got != 2 {
			t.Errorf("%d connections, want 2", got)
		}
	})
}
