package upstream

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git"
)

// One failing repository does not make its entry silent, but a host that does not answer does.
func TestSilentGitHost(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Fatal("git is not installed; on Debian: apt-get install git")
	}
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this repository is broken", http.StatusInternalServerError)
	}))
	defer host.Close()
	clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: []string{"PATH=" + os.Getenv("PATH")}})
	if err != nil {
		t.Fatal(err)
	}
	p, err := OpenGit(Repositories{Match: "corp.example/*", URL: host.URL + "/{path}"}, clones, Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for _, down := range []bool{false, true} {
		if down {
			host.Close()
		}
		for range silentAfter {
			if _, err := p.Versions(t.Context(), "corp.example/app"); err == nil || artifact.IsAbsent(err) {
				t.Errorf("host is down: %v: %v", down, err)
			}
		}
		if err := p.List.Silent(); (err != nil) != down {
			t.Errorf("host is down: %v, silent: %v", down, err)
		}
	}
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
