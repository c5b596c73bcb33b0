package upstream

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/report/trace"
)

func TestAnswersOfACentre(t *testing.T) {
	t.Parallel()
	const refusal = "v1.0.0 is refused by the rule: hold 7d\nreason: too new\ndetails and waiver: https://centre.example/refused/m"
	for _, c := range []struct {
		name     string
		status   int
		body     string
		class    error
		verbatim string
	}{
		{"a refusal", 403, refusal + "\nrequest id: 1\n", artifact.ErrWithheld, refusal},
		{"no such module", 404, "not found\nrequest id: 1\n", fs.ErrNotExist, ""},
		{"a revoked edge", 401, "no valid login\nrun modmirror login\nrequest id: 1\n", artifact.ErrUnavailable, ""},
		{"a balancer without nodes", 404, "default backend - 404\n", artifact.ErrUnavailable, ""},
		{"a firewall", 403, "blocked\n", artifact.ErrUnavailable, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			centre := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "Bearer edge-secret" || r.Header.Get(artifact.TaggedHeader) == "" {
					t.Errorf("the request has the header %v", r.Header)
				}
				w.Header().Set("Content-Type", "text/plain; charset=utf-8")
				w.WriteHeader(c.status)
				io.WriteString(w, c.body)
			}))
			defer centre.Close()
			modules, _ := private.New(private.Entry{Match: "corp.example", Served: true})
			_, r, err := OpenCentre(centre.URL, func() string { return "edge-secret" }, modules, Config{})
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			_, err = r.Latest(t.Context(), "corp.example/m")
			e, ok := errors.AsType[*Error](err)
			if !ok || !errors.Is(err, c.class) || e.Verbatim() != c.verbatim {
				t.Fatalf("got %v, want %v with the text %q", err, c.class, c.verbatim)
			}
			if c.class == artifact.ErrUnavailable && (errors.Is(err, artifact.ErrPolicy) || errors.Is(err, fs.ErrNotExist) ||
				strings.Contains(err.Error(), "modmirror login")) {
				t.Errorf("an outage looks like a refusal or an absence: %v", err)
			}
		})
	}
}

func TestRequestIDGoesOnlyToPrimary(t *testing.T) {
	t.Parallel()
	ids := make(chan string, 2)
	primary := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ids <- r.Header.Get(trace.IDHeader) + r.Header.Get("Traceparent")
		if r.URL.Path != "/elsewhere" {
			http.Redirect(w, r, "/elsewhere", http.StatusFound)
		}
	}))
	defer primary.Close()

	if _, err := listAtPrimary(t, primary.URL, "build-7"); err != nil {
		t.Fatal(err)
	}
	if first, second := <-ids, <-ids; !strings.HasPrefix(first, "build-700-") || second != "" {
		t.Errorf("the request has the ids %q, and %q after a redirect; want them only at first", first, second)
	}
}

func TestBalancerThatEchoesRequestIDIsNotThePrimary(t *testing.T) {
	t.Parallel()
	balancer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(trace.IDHeader, r.Header.Get(trace.IDHeader))
		http.Error(w, "default backend - 404", http.StatusNotFound)
	}))
	defer balancer.Close()

	if _, err := listAtPrimary(t, balancer.URL, "build-7"); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("got %v, want an outage", err)
	}
}

func TestOnlyAListForGoLetsTheCentreStore(t *testing.T) {
	for _, forGo := range []bool{false, true} {
		centre := roundTrip(func(r *http.Request) (*http.Response, error) {
			if isTagged := r.Header.Get(artifact.TaggedHeader) != ""; isTagged == forGo {
				t.Errorf("with ForGo = %v, the request has the header %v", forGo, r.Header)
			}
			return &http.Response{StatusCode: 200, Header: http.Header{artifact.StaleHeader: {"true"}}, Body: http.NoBody}, nil
		})
		_, r, err := OpenCentre("https://a.example", func() string { return "" }, new(private.List), Config{Transport: centre})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()

		q := artifact.Question{Op: artifact.OpList, Module: module.Version{Path: "example.com/m"}, ForGo: forGo}
		if reply, err := r.Ask(t.Context(), q); err != nil || reply.Staleness != artifact.Relayed {
			t.Errorf("a stale list: %+v, %v", reply, err)
		}
	}
}

// listAtPrimary requests a list as an edge does for a client's request with an id.
func listAtPrimary(t *testing.T, url, id string) ([]byte, error) {
	modules, _ := private.New()
	_, r, err := OpenCentre(url, func() string { return "edge-secret" }, modules, Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()

	request := new(trace.Trace)
	request.Init(trace.Origin{ID: id}, time.Now(), nil)
	return r.Versions(trace.With(t.Context(), request), "example.com/m")
}

func TestAddressOfACentre(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"http://centre.example":               "use https",
		"https://edge:secret@centre.example":  "has a user or password",
		"https://a.example,https://b.example": "one URL",
		"file:///srv/modules":                 "want a URL",
	} {
		if _, _, err := OpenCentre(url, nil, nil, Config{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("OpenCentre(%q) = %v, want an error with %q", url, err, want)
		}
	}
}

func TestErrorCodesReachEdge(t *testing.T) {
	header := http.Header{"Content-Type": {"text/plain"}, artifact.CodeHeader: {"no-zip"}}
	resp := &http.Response{StatusCode: http.StatusNotFound, Header: header}

	err := centreError("centre", "centre/m", resp, strings.NewReader("any wording"), credential.Login{})
	if !artifact.IsNoZip(err) {
		t.Errorf("got %v with codes %q, want no-zip", err, artifact.CodesOf(err))
	}
}

func TestOnlyTheQueryLatestAsksTheCentreForItsCommit(t *testing.T) {
	for query, op := range map[string]artifact.Op{"": artifact.OpLatest, "latest": artifact.OpQuery} {
		centre := roundTrip(func(r *http.Request) (*http.Response, error) {
			isTagged := r.Header.Get(artifact.TaggedHeader) != ""
			if r.URL.Path != "/example.com/m/@latest" || isTagged != (op == artifact.OpLatest) {
				t.Errorf("the query %q requests %s with the header %v", query, r.URL.Path, r.Header)
			}
			return &http.Response{StatusCode: 200, ContentLength: -1, Body: io.NopCloser(strings.NewReader(`{"Version":"v1.0.0"}`))}, nil
		})
		_, r, err := OpenCentre("https://a.example", func() string { return "" }, new(private.List), Config{Transport: centre})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()

		q := artifact.Question{Op: op, Module: module.Version{Path: "example.com/m", Version: query}}
		if _, err := r.Ask(t.Context(), q); err != nil {
			t.Errorf("the query %q fails: %v", query, err)
		}
	}
}
