package mirror_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest/rig"
)

func method(m string) func(*http.Request) { return func(r *http.Request) { r.Method = m } }

func header(name, value string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set(name, value) }
}

// newDoors starts a mirror that serves example.com/plans and below to clients with the right. It
// holds v1.0.0.
func newDoors(t *testing.T, options ...func(*rig.Setup)) *rig.Rig {
	t.Helper()
	list, err := private.New(private.Entry{Match: "example.com/plans", Served: true}, private.Entry{Match: "example.com/plans/open", Served: true, Anyone: true},
		private.Entry{Match: "example.com/secret"}, private.Entry{Match: "git.example.com/a/b", Served: true})
	if err != nil {
		t.Fatal(err)
	}
	g := rig.New(t, append([]func(*rig.Setup){func(c *rig.Setup) { c.Private, c.Access = list, rig.Doors{} }}, options...)...)
	g.Add(rig.Plans)
	g.Add(strings.ReplaceAll(rig.Plans, "example.com/plans", "example.com/plans/open"))
	for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip"} {
		g.Want("/example.com/plans/@v/"+file, 200, "", rig.As("acme"))
		g.Want("/example.com/plans/@v/"+file, 200, "", rig.As("acme")) // from memory
	}
	return g
}

var requestID = regexp.MustCompile(`request id: .*`)

// A client without permission gets the same response whether or not the module exists, is stored or
// is cached. No request reaches a source.
func TestDeniedClientCannotTellIfModuleExists(t *testing.T) {
	newMirror := func(t *testing.T) *rig.Rig {
		g := newDoors(t)
		synctest.Wait()
		g.Up.Reset()
		t.Cleanup(func() {
			synctest.Wait()
			if got := g.Up.Requests(); len(got) > 0 {
				t.Errorf("upstream requests for denied clients = %+v, want none", got)
			}
		})
		return g
	}

	prefixes := []string{"/example.com/", "//example.com//", "/cached-only/example.com/", "/%65xample.com/"}
	files := []string{"/@v/list", "/@latest", "/@v/main.info", "/@v/v1.0.0.info", "/@v/v1.0.0.mod", "/@v/v1.0.0.zip"}
	variants := map[string]func(*http.Request){
		"GET":                  method("GET"),
		"HEAD":                 method("HEAD"),
		"Range":                header("Range", "bytes=0-1"),
		"Disable-Module-Fetch": header("Disable-Module-Fetch", "true"),
		"If-None-Match":        header("If-None-Match", "*"),
		"If-Match":             header("If-Match", `"x"`),
	}

	// normalize removes the parts of a response that depend on the time or on the requested path.
	const existing, missing = "plans", "plans/nothing"
	normalize := func(a rig.Response) string {
		a.Header.Del("Date")
		a.Header.Del("X-Request-Id")
		a.Header.Del("Content-Length")
		body := requestID.ReplaceAllString(strings.ReplaceAll(a.Body, missing, existing), "")
		return fmt.Sprint(a.Status, a.Header, body)
	}

	for _, tt := range []struct {
		name, token string
		wantStatus  int
	}{
		{"no token", "", http.StatusUnauthorized},
		{"unknown token", "wrong", http.StatusUnauthorized},
		{"token for other modules", "other", http.StatusForbidden},
	} {
		for variant, edit := range variants {
			rig.RunInBubble(t, tt.name+"/"+variant, func(t *testing.T) {
				g := newMirror(t)
				for _, prefix := range prefixes {
					for _, file := range files {
						got := normalize(g.Want(prefix+existing+file, tt.wantStatus, "", rig.As(tt.token), edit))
						want := normalize(g.Want(prefix+missing+file, tt.wantStatus, "", rig.As(tt.token), edit))
						if got != want {
							t.Errorf("%s: got\n%s\nwant, as for a missing module:\n%s", prefix+existing+file, got, want)
						}
					}
				}
			})
		}

		rig.RunInBubble(t, tt.name+"/prove", func(t *testing.T) {
			g := newMirror(t)
			for _, name := range []string{existing, missing} {
				path := "/prove/example.com/" + name + "@v1.0.0"
				if got := g.Request(path, rig.As(tt.token)).Status; got != tt.wantStatus && got != http.StatusNotFound {
					t.Errorf("GET %s = %d, want %d or 404", path, got, tt.wantStatus)
				}
			}
		})
	}
}

// No shared cache may keep the answer to a client with the right.
func TestPrivateAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newDoors(t)
		for path, want := range map[string]int{
			"plans/@v/list": 200, "plans/@latest": 200, "plans/@v/v1.0.0.zip": 200, "plans/@v/v1.0.0.mod": 200, "plans/@v/v1.9.0.mod": 404, "plans/nothing/@v/list": 404,
		} {
			for _, when := range []string{"first", "from memory"} {
				a := g.Want("/example.com/"+path, want, "", rig.As("acme"))
				if cc := a.Header.Get("Cache-Control"); !strings.HasPrefix(cc, "private") && cc != "no-store" || a.Header.Get("Vary") != "Authorization" {
					t.Errorf("%s, %s: Cache-Control %q, Vary %q", path, when, cc, a.Header.Get("Vary"))
				}
			}
		}
		etag := g.Want("/example.com/plans/@v/v1.0.0.zip", 200, "", rig.As("acme")).Header.Get("Etag")
		if a := g.Want("/example.com/plans/@v/v1.0.0.zip", 304, "", rig.As("acme"), header("If-None-Match", etag)); !strings.HasPrefix(a.Header.Get("Cache-Control"), "private") {
			t.Errorf("304 with Cache-Control %q", a.Header.Get("Cache-Control"))
		}
		g.Want("/example.com/plans/@v/v1.0.0.mod", 206, "mo", rig.As("acme"), header("Range", "bytes=0-1"))
		g.Want("/example.com/plans/open/@v/v1.0.0.mod", 200, "module")                 // open to all clients
		g.Want("/example.com/secret/@v/v1.0.0.mod", 403, "not served", rig.As("acme")) // refused to all clients
		g.Want("/git.example.com/a/@v/list", 404, "")                                  // 404, so that the go command tries the longer paths
		g.Want("/git.example.com/a/b/@v/list", 403, "no permission", rig.As("acme"))   // acme has no right to this host
		g.Want("/sumdb/s/lookup/example.com/plans@v1.0.0", 404, "", rig.As("acme"))    // there is no database
		if a := g.Want("/example.com/plans/@v/list", 401, "send a token"); a.Header.Get("Www-Authenticate") == "" || strings.Contains(a.Body, "operator") {
			t.Errorf("401 with %v: %s", a.Header, a.Body)
		}
		for _, password := range []string{"", "wrong", "other"} { // for public modules an unknown credential is ignored
			if a := g.Want(rig.HelloPath+"v1.0.0.mod", 200, "module", rig.As(password)); !strings.HasPrefix(a.Header.Get("Cache-Control"), "public") || a.Header.Get("Vary") != "" {
				t.Errorf("a public module has the header %v", a.Header)
			}
		}
	})
}

// With GOAUTH=git, the go command sends "HEAD /" to learn whether its credential is valid.
func TestHeadTellsWhetherACredentialIsValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newDoors(t, func(c *rig.Setup) {
			c.Pages = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("page")) })
		})
		for password, want := range map[string]int{"": 200, "acme": 200, "other": 200, "wrong": 401} {
			g.Want("/", want, "", rig.As(password), method("HEAD"))
			g.Want("/", 200, "page", rig.As(password))
		}
	})
}

func TestRequireLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Cache-Control", "public, max-age=60")
			_, _ = w.Write([]byte("page"))
		})
		g := newDoors(t, func(c *rig.Setup) {
			c.RequireLogin, c.Pages, c.MetricsHandler, c.SumDB = true, page, page, page
			c.Ready = nil
		})
		for _, path := range []string{rig.HelloPath + "v1.0.0.mod", rig.HelloPath + "list", "/", "/search", "/modules/example.com/hello", "/sumdb/s/latest", "/events", "/assets/x"} {
			g.Want(path, 401, "")
			g.Want(path, 401, "", rig.As("wrong"))
			if a := g.Want(path, 200, "", rig.As("other")); strings.Contains(a.Header.Get("Cache-Control"), "public") || a.Header.Get("Vary") != "Authorization" {
				t.Errorf("%s: the answer to a login has the header %v", path, a.Header)
			}
		}
		g.Want(rig.HelloPath+"v1.0.0.mod", 401, "") // from memory
		for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
			g.Want(path, 200, "")
		}
		for _, path := range []string{"/nothing", "/example.com/Hello/@v/list", "/example.com/secret/@v/list"} {
			g.Want(path, 401, "")
		}
	})
}

// At level Info, no log line names a private module.
func TestLogHidesPrivateModules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(rig.LockedBuffer)
		g := newDoors(t, func(c *rig.Setup) { c.Log = slog.New(c.Private.Handler(slog.NewTextHandler(logs, nil))) })
		g.Up.Close()
		for _, password := range []string{"acme", "other", ""} {
			for _, path := range []string{"/example.com/plans/@v/v1.1.0.zip", "/example.com/plans/deep/@v/list", "/example.com/plans/@v/feature.info", "/prove/example.com/plans@v1.0.0"} {
				if a := g.Request(path, rig.As(password)); a.Status < 400 {
					t.Errorf("GET %s as %q: %d", path, password, a.Status)
				}
			}
		}
		if s := logs.String(); strings.Contains(s, "plans/") || strings.Contains(s, "plans@") || !strings.Contains(s, "(private)") || !strings.Contains(s, "path=/example.com/plans ") {
			t.Errorf("the log names a private module, or has no line about a refusal:\n%s", s)
		}
	})
}
