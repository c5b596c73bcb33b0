package ledger

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/origin"
	"modmirror/mirror/guard/origin/origintest"
)

// summary returns the versions of the rows, then the warnings and the error.
func summary(answer any, err error) string {
	a, ok := answer.(ledger.Answer)
	if affected, is := answer.(api.Affected); !ok && is {
		a = affected.Answer
	}
	var parts []string
	for _, r := range a.Rows {
		parts = append(parts, r.Version)
	}
	for _, w := range a.Warnings {
		parts = append(parts, "warning: "+w)
	}
	if err != nil {
		parts = append(parts, "error: "+err.Error())
	}
	return strings.Join(parts, " ")
}

func TestNoFalseAllClear(t *testing.T) {
	const pseudo = "v0.0.0-20260101000000-abcdefabcdef"
	advisory := func(id, path, versions string) string {
		return fmt.Sprintf(`{"id":%q,"aliases":["CVE-%s"],"affected":[{"package":{"name":%q},"versions":[%s]}]}`, id, id, path, versions)
	}
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		var err error
		if s.Private, err = private.New(private.Entry{Match: secret.Path}); err != nil {
			t.Fatal(err)
		}
		s.Catalog = origintest.Catalog{
			{Path: "example.com/tagged", Version: "v3.0.0"}: `"Hash":"abcdefabcdef"`,
			secret: `"ReadAs":"corp.example/moved"`,
		}

		for _, name := range []string{"example.com/Owner/lib@v1.0.0", "example.com/Owner/lib@v2.0.0+incompatible", "example.com/tagged@" + pseudo,
			"golang.org/toolchain@v0.0.1-go1.26.3.linux-amd64", "gopkg.in/yaml.v3@v3.0.1", secret.String()} {
			path, version, _ := strings.Cut(name, "@")
			s.Fetched(request("", ""), module.Version{Path: path, Version: version}, time.Now())
		}
		useFeed := func(text string) {
			file := filepath.Join(t.TempDir(), "feed.json")
			if text != "" {
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			s.Feeds.Set([]string{file})
			synctest.Wait()
		}
		check := func(admin bool, cases map[string]string) {
			t.Helper()
			for query, want := range cases {
				r := api.Request{Request: httptest.NewRequest("GET", "/v1/"+query, nil), Caller: &auth.Reader{Admin: admin}}
				var got string
				if r.URL.Path == api.Who.Path {
					got = summary(s.Who(r, api.Who.Query(r.Request)))
				} else {
					got = summary(s.Affected(r, api.ListAffected.Query(r.Request)))
				}
				if begin, end, open := strings.Cut(want, "…"); got != want && (!open || !strings.HasPrefix(got, begin) || !strings.Contains(got, end)) {
					t.Errorf("%s: %q, want %q", query, got, want)
				}
			}
		}
		useFeed(advisory("MAL-1", "example.com/owner/lib.git", `"1.0.0"`) + advisory("GO-2", "example.com/tagged", `"3.0.0"`) +
			advisory("GO-3", "example.com/unused", `"1.0.0"`) + advisory("GO-4", "example.com/owner/lib", `"RELEASE.1"`))
		check(true, map[string]string{
			"who?q=example.com/owner/lib/**":          "v1.0.0 v2.0.0+incompatible",
			"who?q=example.com/!owner/lib.git@2.0.0":  "v2.0.0+incompatible",
			"who?q=golang.org/toolchain@v1.26.3":      "v0.0.1-go1.26.3.linux-amd64",
			"who?q=example.com/tagged@v3.0.0":         pseudo,
			"who?q=example.com/tagged@v3.0.1":         "",
			"who?q=corp.example/moved@v1":             "v1.0.0",
			"who?q=example.com/other":                 "",
			"who?q=example.com/owner/lib/v2":          "",
			"who?q=example.com/owner/lib/pkg@v1.0.0":  "warning: …try example.com/owner/lib",
			"who?q=example.com/owner/lib/*":           "warning: …try example.com/owner/lib",
			"who?q=yaml.v3":                           "warning: …try gopkg.in/yaml.v3",
			"who?q=owner/lib":                         "error: …*/owner/lib",
			"who?q=example.com/other&since=2d":        "warning: …--ledger-keep",
			"who?q=example.com/other&since=1d":        "",
			"who?q=gopkg.in&client=::ffff:192.0.2.1":  "v3.0.1",
			"affected?q=MAL-1":                        "v1.0.0",
			"affected?q=cve-mal-1&malicious=1":        "v1.0.0",
			"affected?q=GO-2":                         pseudo,
			"affected?q=GO-2&malicious=1":             "error: …not about malware",
			"affected?q=GO-3":                         "",
			"affected?q=GO-4":                         "warning: …cannot be compared",
			"affected?q=GO-5":                         "error: …no feed",
			"affected?q=example.com/owner/lib/**@v1.": "v1.0.0",
		})
		check(false, map[string]string{
			"who?q=" + secret.Path: "warning: …may not read",
			"who?q=secret*":        "", // no suggestion names a private module
		})
		useFeed(advisory("GO-3", "example.com/unused", `"1.0.0"`))
		check(true, map[string]string{"affected": "", "affected?malicious=1": "warning: …marks any module as malicious"})
		useFeed("")
		check(true, map[string]string{"affected": "warning: …missing or out of date", "affected?q=GO-3": "warning: …not loaded"})
	})
}

// A module can have thousands of pseudo-versions, so a search must not go through all its versions
// for each of them.
func TestTagsOfCommitAreIndexed(t *testing.T) {
	const pseudo, first, second = "v0.0.0-20260101000000-", "aaaaaaaaaaaa", "bbbbbbbbbbbb"
	s, _ := open(t)
	s.Catalog = origintest.Catalog{
		{Path: "a.io/lib", Version: "v1.0.0"}:        `"Hash":"` + first + `"`,
		{Path: "a.io/lib", Version: "v1.1.0"}:        `"Hash":"` + second + `"`,
		{Path: "a.io/lib", Version: "v1.1.1"}:        `"Hash":"` + second + `"`,
		{Path: "a.io/lib", Version: pseudo + second}: "",
		{Path: "a.io/fork", Version: "v1.2.0"}:       `"Hash":"` + first + `"`,
	}
	found := search{ledger: s, private: map[string]bool{}, origins: map[string]map[string]origin.Origin{}, tags: map[module.Version][]module.Version{}}

	for _, c := range []struct{ path, commit, want string }{
		{"a.io/lib", first, "[a.io/lib@v1.0.0]"},
		{"a.io/lib", second, "[a.io/lib@v1.1.0 a.io/lib@v1.1.1]"},
		{"a.io/fork", first, "[a.io/fork@v1.2.0]"},
		{"a.io/fork", second, "[]"},
	} {
		tags := found.namesOf(t.Context(), module.Version{Path: c.path, Version: pseudo + c.commit})[1:]
		module.Sort(tags)
		if got := fmt.Sprint(tags); got != c.want {
			t.Errorf("tags of %s@%s = %s, want %s", c.path, c.commit, got, c.want)
		}

		clear(found.origins[c.path]) // a second pass over the versions would find nothing
	}
}
