package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git"
)

func TestProxyGetsFewFailedLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var valid atomic.Value
		var failures atomic.Int32
		proxy := roundTrip(func(r *http.Request) (*http.Response, error) {
			w := httptest.NewRecorder()
			if r.Header.Get("Authorization") != valid.Load() || strings.Contains(r.URL.Path, "forbidden") {
				failures.Add(1)
				w.WriteHeader(http.StatusUnauthorized)
			}
			return w.Result(), nil
		})

		files := credential.Files{Token: filepath.Join(t.TempDir(), "token")}
		writeToken := func(token string) {
			if err := os.WriteFile(files.Token, []byte(token), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		writeToken("old")
		p, err := OpenPrivate("a.test", "https://proxy.test", files, Config{Transport: proxy, RetryFor: retry.DefaultWindow})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()

		wantLists := func(name string, want error) {
			t.Helper()
			for i := range 30 {
				err := retry.Loop{Window: retry.DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
					_, err := p.Versions(ctx, fmt.Sprint("a.test/", name, i))
					return err
				})
				if !errors.Is(err, want) {
					t.Fatalf("%s%d: got %v, want %v", name, i, err, want)
				}
			}
		}

		valid.Store("Bearer old")
		wantLists("first", nil)
		wantLists("forbidden", artifact.ErrPolicy)
		wantLists("unaffected", nil)

		failures.Store(0)
		valid.Store("none")
		wantLists("expired", artifact.ErrPolicy)

		writeToken("new")
		time.AfterFunc(20*time.Second, func() { valid.Store("Bearer new") })
		wantLists("propagating", nil)
		if got := failures.Load(); got > 12 {
			t.Errorf("got %d failed logins, want at most 12", got)
		}
	})
}

func TestEntriesWithOneTokenBackOffTogether(t *testing.T) {
	var failures atomic.Int32
	host := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, _, ok := r.BasicAuth(); ok {
			failures.Add(1)
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer host.Close()

	files := credential.Files{Token: filepath.Join(t.TempDir(), "token")}
	if err := os.WriteFile(files.Token, []byte("expired"), 0o600); err != nil {
		t.Fatal(err)
	}
	clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: []string{"PATH=" + os.Getenv("PATH")}})
	if err != nil {
		t.Fatal(err)
	}

	for i := range 20 {
		path := fmt.Sprint("a.test/r", i)
		p, err := OpenGit(Repositories{Match: path, URL: host.URL + "/{path}", Login: files}, clones, Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Close)

		if _, err := p.Versions(t.Context(), path); !errors.Is(err, artifact.ErrPolicy) {
			t.Errorf("%s: got %v, want a refusal", path, err)
		}
	}
	if got := failures.Load(); got > 10 {
		t.Errorf("got %d failed logins, want at most 10", got)
	}
}
