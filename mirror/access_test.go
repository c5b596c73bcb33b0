package mirror

import (
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// doors is an Access in which "acme" may read everything at example.com, and "other" is a login
// without any right.
type doors struct{}

func (doors) May(r *http.Request, modulePath string) error {
	_, password, _ := r.BasicAuth()
	switch {
	case password != "acme" && password != "other":
		return fmt.Errorf("%w: send a token", artifact.ErrLogin)
	case modulePath != "" && (password != "acme" || !strings.HasPrefix(modulePath, "example.com/")):
		return fmt.Errorf("%s: no permission: %w", modulePath, artifact.ErrPolicy)
	}
	return nil
}

// as adds a credential to a request.
func as(password string) func(*http.Request) {
	return func(r *http.Request) {
		if password != "" {
			r.SetBasicAuth("u", password)
		}
	}
}

func method(m string) func(*http.Request) { return func(r *http.Request) { r.Method = m } }

func header(name, value string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set(name, value) }
}

const plans = "example.com/plans@v1.0.0\n-- go.mod --\nmodule example.com/plans\n-- p.go --\npackage plans\n"

// newDoors starts a mirror that serves example.com/plans and below to clients with the right. It
// holds v1.0.0.
func newDoors(t *testing.T, options ...func(*setup)) *rig {
	t.Helper()
	list, err := private.New(private.Entry{Match: "example.com/plans", Served: true}, private.Entry{Match: "example.com/plans/open", Served: true, Anyone: true},
		private.Entry{Match: "example.com/secret"}, private.Entry{Match: "git.example.com/a/b", Served: true})
	if err != nil {
		t.Fatal(err)
	}
	g := newRig(t, append([]func(*setup){func(c *setup) { c.Private, c.Access = list, doors{} }}, options...)...)
	g.add(plans)
	g.add(strings.ReplaceAll(plans, "example.com/plans", "example.com/plans/open"))
	for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip"} {
		g.want("/example.com/plans/@v/"+file, 200, "", as("acme"))
		g.want("/example.com/plans/@v/"+file, 200, "", as("acme")) // from memory
	}
	return g
}

var requestID = regexp.MustCompile(`request id: .*`)

// A client without permission gets the same response whether or not the module exists, is stored or
// is cached. No request reaches a source.
func TestDeniedClientCannotTellIfModuleExists(t *testing.T) {
	newMirror := func(t *testing.T) *rig {
		g := newDoors(t)
		synctest.Wait()
		g.up.Reset()
		t.Cleanup(func() {
			synctest.Wait()
			if got := g.up.Requests(); len(got) > 0 {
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
	normalize := func(a answered) string {
		a.header.Del("Date")
		a.header.Del("X-Request-Id")
		a.header.Del("Content-Length")
		body := requestID.ReplaceAllString(strings.ReplaceAll(a.body, missing, existing), "")
		return fmt.Sprint(a.status, a.header, body)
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
			runInBubble(t, tt.name+"/"+variant, func(t *testing.T) {
				g := newMirror(t)
				for _, prefix := range prefixes {
					for _, file := range files {
						got := normalize(g.want(prefix+existing+file, tt.wantStatus, "", as(tt.token), edit))
						want := normalize(g.want(prefix+missing+file, tt.wantStatus, "", as(tt.token), edit))
						if got != want {
							t.Errorf("%s: got\n%s\nwant, as for a missing module:\n%s", prefix+existing+file, got, want)
						}
					}
				}
			})
		}

		runInBubble(t, tt.name+"/prove", func(t *testing.T) {
			g := newMirror(t)
			for _, name := range []string{existing, missing} {
				path := "/prove/example.com/" + name + "@v1.0.0"
				if got := g.get(path, as(tt.token)).status; got != tt.wantStatus && got != http.StatusNotFound {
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
				a := g.want("/example.com/"+path, want, "", as("acme"))
				if cc := a.header.Get("Cache-Control"); !strings.HasPrefix(cc, "private") && cc != "no-store" || a.header.Get("Vary") != "Authorization" {
					t.Errorf("%s, %s: Cache-Control %q, Vary %q", path, when, cc, a.header.Get("Vary"))
				}
			}
		}
		etag := g.want("/example.com/plans/@v/v1.0.0.zip", 200, "", as("acme")).header.Get("Etag")
		if a := g.want("/example.com/plans/@v/v1.0.0.zip", 304, "", as("acme"), header("If-None-Match", etag)); !strings.HasPrefix(a.header.Get("Cache-Control"), "private") {
			t.Errorf("304 with Cache-Control %q", a.header.Get("Cache-Control"))
		}
		g.want("/example.com/plans/@v/v1.0.0.mod", 206, "mo", as("acme"), header("Range", "bytes=0-1"))
		g.want("/example.com/plans/open/@v/v1.0.0.mod", 200, "module")             // open to all clients
		g.want("/example.com/secret/@v/v1.0.0.mod", 403, "not served", as("acme")) // refused to all clients
		g.want("/git.example.com/a/@v/list", 404, "")                              // 404, so that the go command tries the longer paths
		g.want("/git.example.com/a/b/@v/list", 403, "no permission", as("acme"))   // acme has no right to this host
		g.want("/sumdb/s/lookup/example.com/plans@v1.0.0", 404, "", as("acme"))    // there is no database
		if a := g.want("/example.com/plans/@v/list", 401, "send a token"); a.header.Get("Www-Authenticate") == "" || strings.Contains(a.body, "operator") {
			t.Errorf("401 with %v: %s", a.header, a.body)
		}
		for _, password := range []string{"", "wrong", "other"} { // for public modules an unknown credential is ignored
			if a := g.want(helloPath+"v1.0.0.mod", 200, "module", as(password)); !strings.HasPrefix(a.header.Get("Cache-Control"), "public") || a.header.Get("Vary") != "" {
				t.Errorf("a public module has the header %v", a.header)
			}
		}
	})
}

// With GOAUTH=git, the go command sends "HEAD /" to learn whether its credential is valid.
func TestHeadTellsWhetherACredentialIsValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newDoors(t, func(c *setup) {
			c.Pages = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("page")) })
		})
		for password, want := range map[string]int{"": 200, "acme": 200, "other": 200, "wrong": 401} {
			g.want("/", want, "", as(password), method("HEAD"))
			g.want("/", 200, "page", as(password))
		}
	})
}

func TestRequireLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Cache-Control", "public, max-age=60")
			_, _ = w.Write([]byte("page"))
		})
		g := newDoors(t, func(c *setup) {
			c.RequireLogin, c.Pages, c.MetricsHandler, c.SumDB = true, page, page, page
			c.Ready = nil
		})
		for _, path := range []string{helloPath + "v1.0.0.mod", helloPath + "list", "/", "/search", "/modules/example.com/hello", "/sumdb/s/latest", "/events", "/assets/x"} {
			g.want(path, 401, "")
			g.want(path, 401, "", as("wrong"))
			if a := g.want(path, 200, "", as("other")); strings.Contains(a.header.Get("Cache-Control"), "public") || a.header.Get("Vary") != "Authorization" {
				t.Errorf("%s: the answer to a login has the header %v", path, a.header)
			}
		}
		g.want(helloPath+"v1.0.0.mod", 401, "") // from memory
		for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
			g.want(path, 200, "")
		}
		for _, path := range []string{"/nothing", "/example.com/Hello/@v/list", "/example.com/secret/@v/list"} {
			g.want(path, 401, "")
		}
	})
}

// At level Info, no log line names a private module.
func TestLogHidesPrivateModules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(lockedBuffer)
		g := newDoors(t, func(c *setup) { c.Log = slog.New(c.Private.Handler(slog.NewTextHandler(logs, nil))) })
		g.up.Close()
		for _, password := range []string{"acme", "other", ""} {
			for _, path := range []string{"/example.com/plans/@v/v1.1.0.zip", "/example.com/plans/deep/@v/list", "/example.com/plans/@v/feature.info", "/prove/example.com/plans@v1.0.0"} {
				if a := g.get(path, as(password)); a.status < 400 {
					t.Errorf("GET %s as %q: %d", path, password, a.status)
				}
			}
		}
		if s := logs.String(); strings.Contains(s, "plans/") || strings.Contains(s, "plans@") || !strings.Contains(s, "(private)") || !strings.Contains(s, "path=/example.com/plans ") {
			t.Errorf("the log names a private module, or has no line about a refusal:\n%s", s)
		}
	})
}
