package upstream

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/mirrortest"
)

// startRouter returns a Router with one private entry for each upstream, by pattern. Two more
// entries have no upstream: a refused one and a public one.
func startRouter(t *testing.T, public *mirrortest.Upstream, sources map[string]string) *Router {
	t.Helper()
	entries := []private.Entry{{Match: "corp.example/secret"}, {Match: "corp.example/oss-*", Public: true}}
	var opened []*Private
	for match, url := range sources {
		p, err := OpenPrivate(match, url, credential.Files{}, Config{})
		if err != nil {
			t.Fatal(err)
		}
		opened = append(opened, p)
		entries = append(entries, private.Entry{Match: match, Served: true})
	}
	modules, err := private.New(entries...)
	if err != nil {
		t.Fatal(err)
	}
	r := NewRouter(parse(t, public.URL(), Config{}), new(private.List))
	r.Replace(modules, opened...)
	t.Cleanup(r.Close)
	return r
}

// Each source gets only requests for its own modules, regardless of the other sources' answers.
func TestRouterKeepsSourcesApart(t *testing.T) {
	ups := map[string]*mirrortest.Upstream{}
	for _, name := range []string{"public", "corp", "team"} {
		u := mirrortest.New()
		t.Cleanup(u.Close)
		ups[name] = u
	}
	r := startRouter(t, ups["public"], map[string]string{"corp.example": ups["corp"].URL(), "corp.example/team": ups["team"].URL(), "deep.example/*/*": ups["team"].URL()})
	for path, want := range map[string]string{
		"example.com/m": "public", "corp.example/oss-tool": "public", "corp.example/m": "corp", "corp.example/TEAM/m": "team", "corp.example/teams": "corp",
		"corp.example/secret/m": "", "deep.example/a": "", "deep.example": "", "deep.example/a/b": "team",
	} {
		_, list := r.Versions(t.Context(), path)
		_, latest := r.Latest(t.Context(), path)
		_, query := r.Query(t.Context(), path, "main")
		_, fetched := r.fetch(t, module.Version{Path: path, Version: "v1.0.0"})
		for _, err := range []error{list, latest, query, fetched} {
			if class := map[bool]error{true: artifact.ErrPolicy, false: fs.ErrNotExist}[want == ""]; !errors.Is(err, class) {
				t.Errorf("%s: %v, want %v", path, err, class)
			}
		}
		for name, u := range ups {
			if n := len(u.Requests()); name == want && n != 4 || name != want && n != 0 {
				t.Errorf("%s: %s was asked %d times", path, name, n)
			}
			u.Reset()
		}
	}
}

func (r *Router) fetch(t *testing.T, m module.Version) (b []byte, err error) {
	t.Helper()
	err = r.Open(m).Fetch(t.Context(), artifact.Mod, nil, func(body io.Reader, _ int64, _ string) (err error) {
		b, err = io.ReadAll(body)
		return err
	})

	return b, err
}

// Silence is tracked for each source.
func TestRouterKnowsSilentSources(t *testing.T) {
	public, corp := mirrortest.New(), mirrortest.New()
	defer public.Close()
	defer corp.Close()
	r := startRouter(t, public, map[string]string{"corp.example": corp.URL()})
	corp.Down(true)
	for range failuresBeforeProbe {
		r.Versions(t.Context(), "corp.example/m")
		r.Versions(t.Context(), "example.com/m")
	}
	waitForOutage(t, r.entry("corp.example"))
	if r.Outage("corp.example") == nil || !r.Private()["corp.example"] {
		t.Errorf("the private source is down: %v", r.Private())
	}
	if err := r.Outage(""); err != nil {
		t.Errorf("the public one answers: %v", err)
	}
	corp.Down(false)
	public.Down(true)
	for range failuresBeforeProbe {
		r.Versions(t.Context(), "corp.example/m")
		r.Versions(t.Context(), "example.com/m")
	}
	waitForOutage(t, r.public)
	if r.Outage("corp.example") != nil || r.Private()["corp.example"] || r.Outage("") == nil {
		t.Errorf("the public source is down: %v, %v", r.Outage("corp.example"), r.Outage(""))
	}
	if none := (*Router)(nil); none.Outage("") != nil || none.Private() != nil {
		t.Error("a node without an upstream has sources")
	}
}

// A changed credential is read again. The error for a refused one names the entry and the file,
// and never shows the credential, even if the upstream echoes it. It is never a 404.
func TestRefusedCredential(t *testing.T) {
	up, m := start(t)
	want := "Bearer s3cret-new"
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); got != want {
			http.Error(w, "no such token: "+got, http.StatusUnauthorized)
			return
		}
		up.ServeHTTP(w, r)
	}))
	defer srv.Close()
	file := filepath.Join(t.TempDir(), "token")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("s3cret-old")
	p, err := OpenPrivate("example.com", srv.URL, credential.Files{Token: file}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = p.Versions(t.Context(), m.Path)
	if text := err.Error(); !errors.Is(err, artifact.ErrPolicy) || errors.Is(err, fs.ErrNotExist) ||
		!strings.Contains(text, file) || !strings.Contains(text, "the entry example.com") || strings.Contains(text, "s3cret") {
		t.Errorf("refused: %v", err)
	}
	write("s3cret-new\r\n")
	if _, err := p.Versions(t.Context(), m.Path); err != nil {
		t.Errorf("with the new credential: %v", err)
	}

	// The credential changes during a request.
	want = "Bearer s3cret-newer"
	p.List.entries[0].src.source.(*httpSource).network.standard = roundTrip(func(r *http.Request) (*http.Response, error) {
		write("s3cret-newer")
		return http.DefaultTransport.RoundTrip(r)
	})
	if _, err := p.Versions(t.Context(), m.Path); err != nil {
		t.Errorf("a credential that was just replaced: %v", err)
	}

	bare, err := OpenPrivate("example.com", srv.URL, credential.Files{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := bare.Versions(t.Context(), m.Path); !errors.Is(err, artifact.ErrPolicy) || !strings.Contains(err.Error(), "add token-file") {
		t.Errorf("without a credential: %v", err)
	}
}

// A private proxy's redirect to another module proxy is not followed, because it would leak the
// module path. A redirect to its file storage is followed.
func TestPrivateRedirects(t *testing.T) {
	up, m := start(t)
	other, _ := start(t)
	files := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { other.ServeHTTP(w, redirected(r, listPath)) })
	secure := httptest.NewTLSServer(files)
	defer secure.Close()
	p, err := OpenPrivate("example.com", up.URL(), credential.Files{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	trust(p.List, secure)
	up.Redirect("/", secure.URL)
	if _, err := p.Versions(t.Context(), m.Path); !errors.Is(err, artifact.ErrMalformed) || !strings.Contains(err.Error(), "another module proxy") || len(other.Requests()) > 0 {
		t.Errorf("to another module proxy: %v, which was asked %d times", err, len(other.Requests()))
	}
	up.Redirect("/", "")
	up.Status("/", http.StatusFound, "", "Location", secure.URL+"/bucket/6f1e")
	if _, err := p.Versions(t.Context(), m.Path); err != nil || len(other.Requests()) != 1 {
		t.Errorf("to a file: %v", err)
	}
}

// redirected returns r with another path.
func redirected(r *http.Request, path string) *http.Request {
	r = r.Clone(r.Context())
	r.URL.Path = path
	return r
}

func TestPrivateUpstreamsThatAreRefused(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("s3cret"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ url, file, want string }{
		{"http://proxy.corp.example", file, "unencrypted: use https"},
		{"http://10.0.0.1", file, "unencrypted: use https"},
		{"http://192.0.2.1", "", "use https"},
		{"https://u:s3cret@proxy.corp.example", "", "user and password-file"},
		{"file:///srv/modules", file, "takes no credential"},
		{"ssh://proxy.corp.example", "", "must be an https://"},
		{"https://proxy.corp.example?x=s3cret", "", "a query"},
		{"https://proxy.corp.example", file + "s", "no such file"},
		{"https://[s3cret", "", "not a URL"},
		{"https://proxy.corp.example", file, ""}, {"proxy.corp.example/go", file, ""}, {"http://127.0.0.1:1", file, ""}, {"http://localhost:1", file, ""},
		{"http://10.0.0.1", "", ""}, {"http://proxy.corp.example", "", ""}, {"file:///srv/modules", "", ""},
	} {
		_, err := OpenPrivate("corp.example", test.url, credential.Files{Token: test.file}, Config{})
		if (err == nil) != (test.want == "") || err != nil && (!strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "s3cret")) {
			t.Errorf("%s with %q: %v, want %q", test.url, test.file, err, test.want)
		}
	}
	for address, ok := range map[string]bool{"10.0.0.1:80": true, "127.0.0.1:80": true, "[fd12::1]:80": true, "192.0.2.1:80": false, "[2001:db8::1]:80": false} {
		if err := refusePublic(t.Context(), "tcp", address, nil); (err == nil) != ok {
			t.Errorf("http to %s: %v", address, err)
		}
	}
}

// An empty directory may be an unmounted disk, so it does not prove that a version is missing.
func TestPrivateDirectoryNotMounted(t *testing.T) {
	dir := t.TempDir()
	p, err := OpenPrivate("corp.example", "file://"+filepath.ToSlash(dir), credential.Files{}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Versions(t.Context(), "corp.example/m"); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), dir+" is empty: mount it") {
		t.Errorf("an empty directory: %v", err)
	}
	if err := os.Mkdir(filepath.Join(dir, "other.example"), 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Versions(t.Context(), "corp.example/m"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a directory without the module: %v", err)
	}
}

// Background work passes no guard, so the router itself keeps an IP address from other proxies.
func TestRouterSendsAddressOnlyToItsOwnEntry(t *testing.T) {
	u := mirrortest.New()
	t.Cleanup(u.Close)
	r := startRouter(t, u, map[string]string{"192.0.2.10/acme": u.URL(), "*/any": u.URL()})

	for path, want := range map[string]error{
		"192.0.2.10/acme/m": fs.ErrNotExist, "192.0.2.10/other/m": artifact.ErrBadRequest, "192.0.2.11/any/m": artifact.ErrBadRequest,
	} {
		if _, err := r.Versions(t.Context(), path); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", path, err, want)
		}
	}
	if got := u.Requests(); len(got) != 1 {
		t.Errorf("the proxy got %v, want one request", got)
	}
}
