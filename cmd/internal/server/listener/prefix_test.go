package listener

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"modmirror/cmd/internal/config"
)

func TestHandler(t *testing.T) {
	list, err := config.ParsePrefixes([]string{"athens", "/repository", " /repository/go-1.x/", "/"})
	if err != nil {
		t.Fatal(err)
	}
	h := StripPrefixes(list, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.URL.RequestURI(), r.Header["X-Forwarded-Prefix"])
	}))
	for path, want := range map[string]string{
		"/athens":                           "/[/athens]",
		"/athens/":                          "/[/athens]",
		"/athens/index?limit=1":             "/index?limit=1[/athens]",
		"/athens/a.io/%21b%2Fc/@v/list":     "/a.io/%21b%2Fc/@v/list[/athens]",
		"/athens/athens/a.io/@latest":       "/athens/a.io/@latest[/athens]",
		"/repository/go-1.x/sumdb/a/latest": "/sumdb/a/latest[/repository/go-1.x]",
		"/athens.io/a/@v/list":              "/athens.io/a/@v/list[]",
		"/athens%2Fa.io/@v/list":            "/athens%2Fa.io/@v/list[]",
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if got := w.Body.String(); got != want {
			t.Errorf("GET %s arrives as %s, want %s", path, got, want)
		}
	}
}
