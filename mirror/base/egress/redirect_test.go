package egress

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
)

func parseURL(t *testing.T, raw string) *url.URL {
	t.Helper()
	u, err := url.Parse(raw)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestOriginIgnoresOnlyCaseAndTheDefaultPort(t *testing.T) {
	for raw, want := range map[string]string{
		"https://user:pw@Git.Example/a?b": "https://git.example",
		"https://git.example:443":         "https://git.example",
		"https://git.example:":            "https://git.example",
		"https://git.example:80":          "https://git.example:80",
		"https://git.example:8443":        "https://git.example:8443",
		"http://git.example:80":           "http://git.example",
		"http://git.example:443":          "http://git.example:443",
		"https://[2001:db8::443]":         "https://[2001:db8::443]",
		"https://[2001:db8::1]:443":       "https://[2001:db8::1]",
		"ssh://git@git.example:7999/a":    "ssh://git.example:7999",
		"file:///srv/git":                 "",
	} {
		if got := Origin(parseURL(t, raw)); got != want {
			t.Errorf("Origin(%s) = %q, want %q", raw, got, want)
		}
	}
}

func TestFollow(t *testing.T) {
	const start = "https://a.example/"

	for name, tt := range map[string]struct {
		locations []string
		wantAway  []bool // of each request
		wantErr   string
	}{
		"within the origin": {locations: []string{"/b", "https://u:secret@A.example:443/c"}, wantAway: []bool{false, false, false}},
		"away and back":     {locations: []string{"https://a.example:444/", start}, wantAway: []bool{false, true, true}},
		"another scheme":    {locations: []string{"ftp://a.example/secret"}, wantAway: []bool{false}, wantErr: "not https or http"},
		"no location":       {locations: []string{""}, wantAway: []bool{false}, wantErr: "usable location"},
		"a loop":            {locations: slices.Repeat([]string{"/secret"}, 9), wantAway: make([]bool, 6), wantErr: "more than 5"},
	} {
		t.Run(name, func(t *testing.T) {
			var away []bool
			_, err := Follow(parseURL(t, start), func(hop Hop) (*http.Response, error) {
				if hop.URL.User != nil {
					t.Errorf("%s has a credential from the server", hop.URL)
				}

				resp := &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}
				if len(away) < len(tt.locations) {
					resp.StatusCode, resp.Header = http.StatusFound, http.Header{"Location": {tt.locations[len(away)]}}
				}
				away = append(away, hop.IsAway)
				return resp, nil
			})

			if !slices.Equal(away, tt.wantAway) {
				t.Errorf("IsAway = %v, want %v", away, tt.wantAway)
			}
			if tt.wantErr == "" {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			e, ok := errors.AsType[*RedirectError](err)
			if !ok || e.Status != http.StatusFound || !strings.Contains(e.Error(), tt.wantErr) || strings.Contains(e.Error(), "secret") {
				t.Errorf("got %v, want a RedirectError for 302 with %q, and without the URL", err, tt.wantErr)
			}
		})
	}
}
