package pages

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored/storedtest"
)

type texts = map[string]string

// asker returns a function that checks a page. A wanted text that starts with "!" must be absent.
func asker(t *testing.T, f *storedtest.Fake) func(login, url string, status int, wants ...string) {
	h := NewChanges(layout.New(layout.Config{}), f.Modules())
	return func(login, url string, status int, wants ...string) {
		t.Helper()
		r, w := httptest.NewRequest("GET", url, nil), httptest.NewRecorder()
		r.Header.Set("Accept", "text/html")
		if login != "" {
			r.Header.Set("Authorization", "Bearer "+login)
		}
		if h.ServeHTTP(w, r); w.Code != status || w.Body.Len() > 1<<20 {
			t.Errorf("%s: %d with %d bytes, want %d: %.3000s", url, w.Code, w.Body.Len(), status, w.Body)
		}
		for _, want := range wants {
			if text, absent := strings.CutPrefix(want, "!"); strings.Contains(w.Body.String(), text) == absent {
				t.Errorf("%s: want %q in %.6000s", url, want, w.Body)
			}
		}
	}
}

func TestChanges(t *testing.T) {
	t.Parallel()
	f := storedtest.New()
	f.Add("a.org/m@v1.9.0", texts{"go.mod": "go 1.21\nrequire a.org/x v1.2.0", "a.go": "package m\nfunc Gone() {}\nfunc F() {}\n"})
	f.Add("a.org/m@v1.10.0", texts{"go.mod": "go 1.22\ntoolchain go1.22.1\nrequire a.org/x v1.1.0", "b.bin": "\x00",
		"a.go": "package m\nimport \"os/exec\"\nfunc F(int) {}\n// <script>\u202e\n"})
	f.Add("a.org/m@v1.11.0", nil).Upstream = true
	ask := asker(t, f)
	ask("", "/diff/a.org/m", 200, `/src/a.org/m@v1.10.0/a.go#L2`, "<code>os/exec</code>", "v1.9.0#Gone", "func F(int)</a>",
		"go1.22.1", "downgraded", "Binary file", "&lt;script&gt;‹U&#43;202E›", "!<script>")
	ask("", "/diff/a.org/m?format=json", 200, `"from": "v1.9.0"`, `"import": "os/exec"`)
	ask("", "/diff/a.org/m?to=v1.9.0", 200, "No earlier version")
	ask("", "/diff/a.org/m?to=v1.11.0", 404, "not stored", `method="post" action="/diff/a.org/m?from=v1.10.0&amp;to=v1.11.0"`)
	ask("", "/diff/a.org/m?from=master", 404)
	ask("", "/diff/a.org/m?file=none", 404)
}

func TestLatestIsTheVersionThatTheHeaderNames(t *testing.T) {
	t.Parallel()
	f := storedtest.New()
	f.Add("a.org/m@v1.0.0", nil)
	f.Add("a.org/m@v1.1.0", nil)
	ask := asker(t, f)

	ask("", "/diff/a.org/m?from=v1.0.0&to=latest&format=json", 200, `"from": "v1.0.0"`, `"to": "v1.1.0"`)
	ask("", "/diff/a.org/m?from=latest&to=v1.0.0&format=json", 200, `"from": "v1.1.0"`, `"to": "v1.0.0"`)
	for _, query := range []string{"from=v1.1.0&to=latest", "from=v1.1.0", "from=latest&to=latest"} {
		ask("", "/diff/a.org/m?"+query, 404, "v1.1.0 is the newest version that this mirror knows", "!o changes found")
	}

	f.Add("a.org/m@v1.2.0", nil).Zip = nil
	ask("", "/diff/a.org/m?from=v1.1.0&to=latest", 404, "Fetch v1.2.0 and compare")
	ask("", "/diff/a.org/m?from=v1.1.0", 404, "Fetch v1.2.0 and compare")
	ask("", "/diff/a.org/m?from=v1.0.0&format=json", 200, `"to": "v1.1.0"`)
}

func TestComparisonWithLatestClaimsNoFalseOffer(t *testing.T) {
	t.Parallel()
	f := storedtest.New()
	f.Add("a.org/m@v1.0.0", nil).Refusal = &artifact.PolicyError{Rule: "deny"}
	f.Add("a.org/r@v1.0.0", texts{"go.mod": "module a.org/r\nretract v1.0.0\n"})
	ask := asker(t, f)

	ask("", "/diff/a.org/m?from=v1.0.0&to=latest", 403, "deny", "!knows and offers")
	ask("", "/diff/a.org/r?from=v1.0.0&to=latest", 404, "offers none of the versions", "!o changes found")
}

func TestUnparsedFileGivesNoAllClear(t *testing.T) {
	t.Parallel()
	const newer = "package m\nenum E { A }\n"
	unknown := []string{"Changes may be missing", "This comparison is incomplete", "!o changes found"}

	// In each case, the other section has a change.
	for name, c := range map[string]struct {
		files texts
		want  []string
	}{
		"a public package":    {texts{"go.mod": "go 1.22", "a.go": newer}, unknown},
		"an internal package": {texts{"go.mod": "go 1.22", "a.go": "package m", "internal/a.go": newer}, unknown},
		"go.mod":              {texts{"go.mod": "require (", "a.go": "package m\nvar V int"}, unknown},
		"test data": {texts{"go.mod": "go 1.22", "a.go": "package m", "testdata/a.go": newer},
			[]string{"No changes found", "no changes found", "!Changes may be missing"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := storedtest.New()
			f.Add("a.org/m@v1.0.0", texts{"go.mod": "go 1.21", "a.go": "package m"})
			f.Add("a.org/m@v1.1.0", c.files)

			asker(t, f)("", "/diff/a.org/m", 200, c.want...)
		})
	}
}

func TestChangesPassTheGuard(t *testing.T) {
	t.Parallel()
	const path = storedtest.Private + "m"
	f := storedtest.New()
	f.Add(path+"@v1.0.0", texts{"a": "one"})
	f.Add(path+"@v1.1.0", texts{"a": "evil"}).Refusal = &artifact.PolicyError{Rule: "deny"}
	f.Add(path+"@v1.2.0", texts{"a": "three"})
	ask := asker(t, f)
	ask("admin", "/diff/"+path, 200, "one", "three", "!evil")
	if len(f.Audit()) > 0 {
		t.Errorf("the default opens a refused version: %q", f.Audit())
	}
	ask("admin", "/diff/"+path+"?to=v1.1.0", 200, "evil", "v1.1.0 is refused")
	if len(f.Audit()) != 1 {
		t.Errorf("the audit has %q", f.Audit())
	}
	for _, query := range []string{"?to=v1.1.0", "?from=v1.1.0"} { // the first report is in the cache
		ask("reader", "/diff/"+path+query, 403, "Only an admin", "!evil")
		ask("reader", "/diff/"+path+query+"&format=json", 403, "!changed")
	}
	ask("", "/diff/"+path, 401, "!v1.2.0")
	ask("stranger", "/diff/"+path, 403, "!v1.2.0")
}

func TestChangesHaveLimits(t *testing.T) {
	t.Parallel()
	files := texts{"0line": strings.Repeat("<", 5<<20), "0lines": strings.Repeat("x\n", 1000),
		"0padded.go": "package m\n/*" + strings.Repeat(" ", 3<<20) + "*/\nimport \"os/exec\"", "z.go": "package m\nimport \"C\""}
	for i := range changesPageFiles {
		files[fmt.Sprintf("f%03d", i)] = strings.Repeat("y\n", 300)
	}
	f := storedtest.New()
	f.Add("a.org/m@v1.0.0", nil)
	f.Add("a.org/m@v1.1.0", files)

	// Simulated time stands still during the work, so a slow machine reaches no time limit first.
	synctest.Test(t, func(t *testing.T) {
		ask := asker(t, f)
		ask("", "/diff/a.org/m", 200, "<code>cgo</code>", "Not checked for new imports", "Too large to compare here",
			"More changes are not shown", "file=f090", "page=2")
		ask("", "/diff/a.org/m?page=2", 200, "f099", "!page=3")
		ask("", "/diff/a.org/m?file=0line", 200, "more bytes are not shown")
		ask("", "/diff/a.org/m?file=0lines", 200, "<td>1000</td>")
	})
}

func TestImportsAreBoundedInBytes(t *testing.T) {
	t.Parallel()
	f := storedtest.New()
	src := "package m\n"
	for i := range 100 {
		src += fmt.Sprintf("import _ \"net/p%d\"\n", i)
	}
	long := strings.Repeat("x", 4000)
	f.Add("a.org/m@v1.0.0", nil)
	f.Add("a.org/m@v1.1.0", texts{long + "a.go": src, long + "b.go": src})
	asker(t, f)("", "/diff/a.org/m", 200, "more imports")
}

func TestGeneratedFilesAreFoldedAndLast(t *testing.T) {
	t.Parallel()
	const old = "package m\nimport \"unsafe\"\n"
	files := texts{"m.go": old, "z.go": "package m\nfunc ByHand() {}\n", "a_test.go": "package m\n"}
	for i := range 30 {
		files[fmt.Sprintf("api%02d/a.pb.go", i)] = "// Code generated by protoc. DO NOT EDIT.\n" + old + "var folded int\n"
	}
	f := storedtest.New()
	f.Add("a.org/m@v1.0.0", texts{"m.go": old})
	f.Add("a.org/m@v1.1.0", files)

	ask := asker(t, f)
	ask("", "/diff/a.org/m", 200, "none new for this module", "32 added; among them 1 test file and",
		"</strong> in 30 generated files", "!notice flow bad", "!notice flow warn",
		`#f0">z.go`, `id="f0" open`, `page=1#f2">30 generated`, `id="f2">`, "var folded int")
	ask("", "/diff/a.org/m?file=api00/a.pb.go", 200, `id="f0" open`)
	ask("", "/diff/a.org/m?format=json", 200, `"generatedFiles": 30`, `"knownInModule": true`)
}

func TestFirstVersionIsReviewedWhole(t *testing.T) {
	t.Parallel()
	f := storedtest.New()
	v := f.Add("a.org/m@v1.0.0", texts{"go.mod": "require a.org/x v1.0.0", "a.go": "package m\nimport \"os/exec\"\n"})
	v.Refusal = &artifact.PolicyError{Rule: "deny"}

	ask := asker(t, f)
	ask("admin", "/diff/a.org/m", 200, "all of v1.0.0 counts as new", "<code>os/exec</code>", "1 required module")
	ask("reader", "/diff/a.org/m", 403, "!os/exec")
}
