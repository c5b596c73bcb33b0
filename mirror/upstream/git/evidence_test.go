package git

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/poll"
)

func wantTransient(t *testing.T, err error, isOutage bool) {
	t.Helper()
	if retry.Of(err) == nil || errors.Is(err, artifact.ErrMayHaveMoved) == isOutage {
		t.Errorf("got %v, want a transient error that shows an outage: %t", err, isOutage)
	}
}

func queryMainAt(t *testing.T, s *Source, url string, login Login) error {
	t.Helper()
	rule, err := ParseRule("git.example.test/*/*", url+"/{path}")
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.clones.Source(url, rule, login, SSH{}).Query(t.Context(), "git.example.test/acme/app", "main")
	return err
}

func TestOnlyAFailedSSHConnectionIsAnOutage(t *testing.T) {
	t.Parallel()
	s := newRig(t).source()

	for message, isOutage := range map[string]bool{
		"ssh: connect to host h port 22: Connection refused":            true,
		"ssh: Could not resolve hostname h: Name or service not known":  true,
		"kex_exchange_identification: Connection closed by remote host": true,
		"Connection timed out during banner exchange":                   true,
		"Connection to h closed by remote host.":                        true,
		"Welcome! Timeout, server h not responding.":                    true,

		"This key may not read the repository.":                            false,
		"Your SSO session has timed out.":                                  false,
		"Your account has expired. Connection closed by 127.0.0.1 port 22": false,
		"Received disconnect from 127.0.0.1 port 22:2: locked":             false,
		"": false,
	} {
		s.clones.program = wrapGit(t, fmt.Sprintf("echo %q >&2; exit 128", message))
		err := queryMainAt(t, s, "ssh://127.0.0.1", nil)
		wantTransient(t, err, isOutage)
		if !strings.Contains(fmt.Sprint(err), message) {
			t.Errorf("got %v, want the reason %q", err, message)
		}
	}
}

func maintenancePage(w http.ResponseWriter, _ *http.Request) {
	fmt.Fprint(w, "<html>\n\tBack soon\n</html>\n")
}

func TestFailureAfterTheFirstHTTPResponse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fault    http.HandlerFunc
		isOutage bool
	}{
		"503":                 {respond503, true},
		"a broken connection": {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, true},
		"403":                 {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(403) }, false},
		"a web page":          {maintenancePage, false},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost {
					c.fault(w, r)
					return
				}
				w.Header().Set("Content-Type", "application/x-git-upload-pack-advertisement")
				fmt.Fprint(w, "000eversion 2\n000cls-refs\n0000")
			}))
			defer server.Close()

			wantTransient(t, queryMainAt(t, newRig(t).source(), server.URL, nil), c.isOutage)
		})
	}
}

func TestServiceThatDeclinesAllRepositoriesIsReportedButNoOutage(t *testing.T) {
	s, _ := newServiceRig(t, "/", maintenancePage, "a", "b", "c")
	poll.WaitFor(t, "the report", func() bool {
		_, err := s.Query(t.Context(), serviceRepos+"a", "main")
		wantTransient(t, err, false)
		return s.Health("", 0).State == retry.Down
	})

	// The circuit breaker sends only some of these requests.
	for _, name := range []string{"a", "a", "a", "b", "c"} {
		_, err := s.Query(t.Context(), serviceRepos+name, "main")
		wantTransient(t, err, false)
	}
	if got := s.Health("", 0); !got.MayWork() {
		t.Errorf("the health is %+v, want no evidence of an outage", got)
	}
}

func TestDamagedDirectoryIsNoOutage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app")
	if err := os.Remove(filepath.Join(r.dir, "acme/app/.git/HEAD")); err != nil {
		t.Fatal(err)
	}

	_, err := r.source().Query(t.Context(), "github.com/acme/app", "main")
	if !errors.Is(err, artifact.ErrMayHaveMoved) {
		t.Errorf("Query = %v, want ErrMayHaveMoved", err)
	}
}

func TestRefusalHasTheReasonWithoutSecrets(t *testing.T) {
	t.Parallel()
	login := func(context.Context) (credential.Login, error) { return credential.Bearer("tok_1234abcd"), nil }

	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusLocked} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "The owner of tok_12*** must sign the terms of hr/payroll\nGoodbye", status)
		}))
		defer server.Close()

		const want = "The owner of (secret)*** must sign the terms of (name)"
		if err := queryMainAt(t, newRig(t).source(), server.URL, login); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("status %d: got %v, want %q", status, err, want)
		}
	}
}

func TestResponseThatIsNoListingIsRetriedButNoOutage(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status     int
		body, want string
	}{
		{http.StatusOK, "<html><title>Back soon</title></html>", "Back soon"},
		{http.StatusOK, "OK", "no list of refs"},
		{http.StatusOK, "", "no list of refs"},
		{http.StatusRequestTimeout, "", "408"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		}))
		defer server.Close()

		err := queryMainAt(t, newRig(t).source(), server.URL, nil)
		wantTransient(t, err, false)
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%d %q: got %v, want the reason %q", c.status, c.body, err, c.want)
		}
	}
}

// emptyRepository is a git service without refs.
func emptyRepository(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/x-git-upload-pack-advertisement")
	fmt.Fprint(w, "001e# service=git-upload-pack\n00000000")
}

func TestEmptyRepositoryOverHTTPHasNoBranch(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(emptyRepository))
	defer server.Close()

	if err := queryMainAt(t, newRig(t).source(), server.URL, nil); !artifact.IsAbsent(err) {
		t.Errorf("Query = %v, want not found", err)
	}
}

func TestOnlyGitLosesItsConnection(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(emptyRepository))
	defer server.Close()
	s := newRig(t).source()

	for message, isOutage := range map[string]bool{
		"gnutls_handshake() failed: Error in the pull function.":          true,
		"GnuTLS recv error (-54): Error in the pull function.":            true,
		"Proxy CONNECT aborted":                                           true,
		"CONNECT tunnel failed, response 502":                             true,
		"CONNECT tunnel failed, response 403":                             false,
		"gnutls_handshake() failed: A TLS fatal alert has been received.": false,
	} {
		s.clones.program = wrapGit(t, fmt.Sprintf(`echo "fatal: unable to access 'URL': %s" >&2; exit 128`, message))
		wantTransient(t, queryMainAt(t, s, server.URL, nil), isOutage)
	}
}
