package upstream

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"

	"modmirror/mirror/upstream/git"
)

// recorder notes the first URL that is asked for, and reaches no host.
type recorder struct{ first string }

func (r *recorder) RoundTrip(q *http.Request) (*http.Response, error) {
	if r.first == "" {
		r.first = q.URL.String()
	}
	return nil, errors.New("no network")
}

// A GitHub App asks the API of the git host for the installation of the owner in the git URL.
func TestAppFindsItsInstallation(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	file := t.TempDir() + "/app.pem"
	text := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ match, git, api string }{
		{"github.com/acme", "", "https://api.github.com"},
		{"github.com/acme/lib/sub", "", "https://api.github.com"},
		{"hub.example/acme/*", "https://hub.example/{path}", "https://hub.example/api/v3"},
		{"hub.example/acme/*", "https://hub.example:8443/{path}.git", "https://hub.example:8443/api/v3"},
		{"go.example/lib", "https://github.com/acme/lib/", "https://api.github.com"},
		{"go.example", "https://GitHub.com:443/acme/all.git", "https://api.github.com"},
		{"go.example/*", "https://shop.ghe.com/acme/go-{path}", "https://api.shop.ghe.com"},
		{"shop.ghe.com/acme", "", "https://api.shop.ghe.com"},
	} {
		// As a precaution, git gets a proxy that does not exist. Without a token, git should not
		// start at all.
		clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: []string{"HTTPS_PROXY=http://127.0.0.1:1"}})
		if err != nil {
			t.Fatal(err)
		}
		asked, r := &recorder{}, Repositories{Match: c.match, URL: c.git}
		r.App.ID, r.App.Key = "1", file
		p, err := OpenGit(r, clones, Config{Transport: asked})
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		path := strings.ReplaceAll(c.match, "*", "lib") + "/lib"
		_, err = p.List.entries[0].src.open(t.Context(), request{kind: "list", path: "/" + path + "/@v/list"})
		p.Close()
		if want := c.api + "/orgs/acme/installation"; asked.first != want {
			t.Errorf("%+v: asked %q, want %s (%v)", c, asked.first, want, err)
		}
	}
}
