package source

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/warm/modlist"
)

func write(t *testing.T, name string, data []byte) string {
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, data, 0o600)); err != nil {
		t.Fatal(err)
	}
	return name
}

// contents returns the versions and errors of a source, or the error of opening it.
func contents(t *testing.T, s Source, err error) string {
	if err != nil {
		return err.Error()
	}
	defer s.Close()
	var all []string
	for v, err := range s.Versions(t.Context()) {
		if err := errors.Join(err, v.Err); err != nil {
			return err.Error()
		}
		all = append(all, v.Module.String())
	}
	return strings.Join(all, " ")
}

func TestLayouts(t *testing.T) {
	mv := module.Version{Path: "a.example/Up/v2", Version: "v2.0.0-RC"}
	for name, files := range map[string]string{
		"Athens on a disk":   "a.example/Up/v2/v2.0.0-RC/go.mod",
		"Athens in a bucket": "bucket/a.example/Up/v2/@v/v2.0.0-RC.mod bucket/a.example/Up/v2/@v/v2.0.0-RC.zip",
		"goproxy":            "a.example/!up/v2/@v/v2.0.0-!r!c.mod a.example/@v/list a.example/@v/master.info a.example/@v/.v1.0.0.zip.tmp.1 a.example/@latest",
		"a module cache":     "cache/download/a.example/!up/v2/@v/v2.0.0-!r!c.zip b.example@v1.0.0/v1.0.0/go.mod",
		"percent encoding":   "a.example/%21up/v2/%40v/v2.0.0-%21r%21c.mod",
		"wrong capitals":     "A.example/up/v2/v2.0.0-rc/source.zip",
		"above the root":     "copy.old/a.example/Up/v2/v2.0.0-RC/source.zip",
		"below the root":     "Up/v2/v2.0.0-RC/source.zip",
	} {
		dir := t.TempDir()
		for file := range strings.FieldsSeq(files) {
			write(t, filepath.Join(dir, file), mirrortest.HonestZip(mv))
		}
		s, err := OpenDir(t.Context(), dir)
		if got := contents(t, s, err); got != mv.String() {
			t.Errorf("%s: %s, want %s", name, got, mv)
		}
	}
}

func TestNothingIsSkippedSilently(t *testing.T) {
	dir := t.TempDir()
	if _, err := OpenDir(t.Context(), dir); err == nil {
		t.Error("an empty directory counts as a store")
	}
	write(t, dir+"/a.example/v1.0.0/go.mod", nil)
	if err := os.Symlink(dir, dir+"/b.example"); err != nil {
		t.Fatal(err)
	}
	s, err := OpenDir(t.Context(), dir)
	if got := contents(t, s, err); !strings.Contains(got, "symbolic link") {
		t.Errorf("got %s, want an error about the link", got)
	}
}

func TestListings(t *testing.T) {
	pages := map[string]string{
		"/athens/catalog?pagesize=1000&token=":                            `{"modules":[{"module":"a.example/A","version":"v1.0.0"}],"next":"a/1"}`,
		"/athens/catalog?pagesize=1000&token=a%2F1":                       `{"modules":[{"module":"b.example","version":"v1.0.0"}]}`,
		"/nexus/service/rest/v1/assets?repository=go":                     `{"items":[{"path":"/a.example/!a/@v/v1.0.0.zip"},{"path":"b.example/@v/v1.0.0.mod"}],"continuationToken":"2"}`,
		"/nexus/service/rest/v1/assets?repository=go&continuationToken=2": `{"items":[{"path":"b.example/@v/v1.0.0.zip"}],"continuationToken":null}`,
		"/disk/catalog?pagesize=1000&token=":                              `{"modules":[{"module":"a.example/A","version":"v1.0.0"}],"next":"a.example/A|v1.0.0"}`,
		"/disk/catalog?pagesize=1000000":                                  `{"modules":[{"module":"a.example/A","version":"v1.0.0"},{"module":"b.example","version":"v1.0.0"}]}`,
		"/loop/catalog?pagesize=1000&token=":                              `{"next":"1"}`,
		"/loop/catalog?pagesize=1000&token=1":                             `{"next":"1"}`,
		"/half/catalog?pagesize=1000&token=":                              `{"next":"1"}`,
		"/html/catalog?pagesize=1000&token=":                              `<html>`,
	}
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the credential followed a redirect to another port")
		}
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer other.Close()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch page := pages[r.RequestURI]; {
		case r.URL.Path == "/moved/catalog":
			http.Redirect(w, r, other.URL, http.StatusFound)
		case page == "" || r.Header.Get("Authorization") != "Bearer secret":
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			io.WriteString(w, page)
		}
	}))
	defer srv.Close()
	login := credential.Files{Token: write(t, t.TempDir()+"/token", []byte("secret\n"))}
	const both = "a.example/A@v1.0.0 b.example@v1.0.0"
	for path, want := range map[string]string{"/athens/": both, "/disk": both, "/nexus/repository/go": both, "/loop": "repeats a page", "/half": "503", "/html": "--go-sum", "/moved": "--from-user"} {
		s, err := OpenProxy(t.Context(), ProxyConfig{URL: srv.URL + path, Login: login, Wanted: &modlist.List{}})
		if got := contents(t, s, err); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
}
