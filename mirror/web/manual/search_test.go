package manual

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"modmirror/mirror/web/markdown"
)

func TestSearch(t *testing.T) {
	t.Parallel()
	in := sectionsOf(&page{Name: "p", Title: "Guide"}, markdown.Render("# Guide\n\nA [disk](hidden.md) has `--size`.\n\n"+
		"## Full disk\n\nFirst.\n\nFree the *disk* & wait.\n\n```\n# no <h2> heading\n```\n\n"+
		"## Flags\n\n| a | b |\n|---|---|\n| `--size-max` | Most |\n| `--size` | Bytes |\n", markdown.Options{}))

	for query, want := range map[string]string{
		"DISK":      "p#full-disk Free the disk & wait.|p#guide A disk has --size.",
		"wait disk": "p#full-disk Free the disk & wait.|p#guide A disk has --size.",
		"`--size`":  "p#flags --size · Bytes|p#guide A disk has --size.",
		"<h2>":      "p#full-disk # no <h2> heading",
		"disk x y":  "",
		"isk":       "",
		"waiting?":  "p#full-disk Free the disk & wait.",
		"hidden":    "",
		".*":        "",
		" \xc2":     "",
	} {
		var got []string
		hits, _ := search(in, query)
		for _, h := range hits {
			got = append(got, h.Link+" "+h.Excerpt)
		}
		if strings.Join(got, "|") != want {
			t.Errorf("search(%q) = %q, want %q", query, got, want)
		}
	}
}

// The row that defines a setting, a metric or an alert is among the first three hits for its name.
func TestSearchFindsNames(t *testing.T) {
	t.Parallel()
	text := pageNamed("reference").text + pageNamed("reference-monitoring").text
	rows := regexp.MustCompile("(?m)^\\| [`[]+(--[a-z-]+|modmirror_\\w+|Modmirror\\w+)(` \\||`?\\])").FindAllStringSubmatch(text, -1)
	if len(rows) < 300 {
		t.Fatalf("the reference defines only %d names", len(rows))
	}

	for _, row := range rows {
		hits, _ := search(sections(), row[1])
		found := false
		for _, h := range hits[:min(len(hits), 3)] {
			found = found || strings.HasPrefix(h.Link, "reference") && strings.HasPrefix(h.Excerpt, row[1]+" ")
		}
		if !found {
			t.Errorf("the first hits for %s lack its row in the reference", row[1])
		}
	}
}

func TestSearchRanksWholeWordsFirst(t *testing.T) {
	t.Parallel()
	text := "# Goproxy\n\ngoproxy goproxy\n\n# Proxylike\n\nproxylike\n\n# Other\n\nA proxy.\n"
	hits, _ := search(sectionsOf(&page{}, markdown.Render(text, markdown.Options{})), "proxy")

	got := ""
	for _, h := range hits {
		got += h.Link
	}
	if want := "#other#proxylike#goproxy"; got != want {
		t.Errorf("the hits are %s, want %s", got, want)
	}
}

func TestSearchRanksTheMoreRelevantSectionFirst(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, query, worse, better string }{
		{"terms in one passage", "forge token", "# A\n\nA forge.\n\nA token.", "# B\n\nA token of a forge."},
		{"a synonym", "delete zips", "# Zips\n\nText.", "# Remove zips\n\nText."},
		{"a link to the page", "disk", "# Disk\n\n[Text](better.md)", "# Disk\n\nText"},
		{"a link to the section", "disk", "# Disk\n\n[Text](better.md#disk)", "# Disk\n\nText"},
		{"a link within the page", "disk", "# Disk\n\nText", "# Disk\n\n[Text](#disk)"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := []*page{
				{Name: "worse", file: "worse.md", text: tt.worse},
				{Name: "better", file: "better.md", text: tt.better},
			}
			for _, p := range all {
				p.rendered = func() markdown.Document { return renderPage(all, p) }
			}

			hits, _ := search(linkedSections(all), tt.query)
			if len(hits) == 0 || !strings.HasPrefix(hits[0].Link, "better#") {
				t.Errorf("search(%q) = %v, want the better page first", tt.query, hits)
			}
		})
	}
}

func TestSearchSkipsSectionsWithoutText(t *testing.T) {
	t.Parallel()
	text := "# Disk\n\n## Full\n\nFree the disk.\n"
	hits, total := search(sectionsOf(&page{}, markdown.Render(text, markdown.Options{})), "disk")

	if total != 1 || hits[0].Link != "#full" {
		t.Errorf("the hits are %v, want only #full", hits)
	}
}

func TestSearchAnswersQuestions(t *testing.T) {
	t.Parallel()
	for question, want := range map[string]string{
		"SSO":                              "access#",
		"How do I revoke a token?":         "access#",
		"how can I restore from a backup":  "backup-and-recovery#",
		"How do I replace a dead node?":    "cluster#",
		"limiting the size of the store":   "storage#",
		"Does it work with Docker builds?": "developers#",

		"database requirements":        "install#system-requirements",
		"firewall ports":               "install#ports-to-open",
		"block module":                 "policy#block-a-module",
		"who downloaded what":          "policy#the-ledger",
		"who downloaded module":        "policy#the-ledger",
		"block vulnerable versions":    "policy#advisory-feeds",
		"on call":                      "troubleshooting#on-call",
		"private GitHub modules":       "private-modules#set-up-private-modules-from-github",
		"audit log":                    "audit#audit-log",
		"garbage collection retention": "storage#garbage-collection",
		"upstream outage":              "how-it-works#upstream-outages",
		"split brain":                  "how-it-works#consistency",
		"rate limiting":                "limits#rate-limiting",
		"per team permissions":         "access#permissions-per-team",
		"LDAP SAML":                    "access#ldap",
		"company CA":                   "install#trust-a-company-ca",
		"GitLab subgroups":             "private-modules#gitlab-subgroups",

		"Renovate userAgent":    "reference-limits#developer-tools",
		"conditional writes":    "reference-limits#conditional-writes",
		"push more than 3 tags": "limits#common-limits",

		"blacklist":    "policy#allowlist-and-denylist",
		"whitelisting": "policy#allowlist-and-denylist",
		"prewarm":      "clients-and-balancers#warm-the-mirror",
		"downgrade":    "upgrade#",

		"What's new?":      "changelog#",
		"compare versions": "developers#compare-versions",

		"blacklist zebras": "policy#allowlist-and-denylist",
	} {
		var got []string
		hits, _ := search(sections(), question)
		for _, h := range hits[:min(len(hits), 3)] {
			got = append(got, h.Link)
		}
		if !slices.ContainsFunc(got, func(link string) bool { return strings.HasPrefix(link, want) }) {
			t.Errorf("the first hits for %q are %q, want one in %s", question, got, want)
		}
	}
}

func TestSearchPutsTheGuideToAPageFirst(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]string{
		"diff":          "developers#compare-versions",
		"diffs":         "developers#compare-versions",
		"dependents":    "developers#find-dependents",
		"clocks differ": "troubleshooting#clocks-differ",
	} {
		if hits, _ := search(sections(), query); len(hits) == 0 || hits[0].Link != want {
			t.Errorf("the first hit for %q is not %s", query, want)
			for _, h := range hits[:min(len(hits), 3)] {
				t.Logf("got %s", h.Link)
			}
		}
	}
}

func TestExcerpt(t *testing.T) {
	t.Parallel()
	for _, filler := range []string{"word ", "€"} {
		long := strings.Repeat(filler, 200)
		got := excerpt(long+"Needle"+long, []string{"needle"})
		if !strings.Contains(got, "Needle") || len(got) > maxExcerpt+len(" …") || !utf8.ValidString(got) {
			t.Errorf("excerpt = %q, want a short, valid text with the match", got)
		}
	}
}

func TestSearchPage(t *testing.T) {
	t.Parallel()
	if body := browse("/manual/policy").Body.String(); !strings.Contains(body, `action="/go/manual/search"`) {
		t.Error("the search box of a page does not search the manual")
	}

	for query, want := range map[string]string{
		"":                          "Enter a few words",
		"e":                         "These are the best 30.",
		"modmirror_disk_free_bytes": "<mark>modmirror_disk_free_bytes</mark> · Bytes free",
		`"><blink>`:                 "No section matches <q>&#34;&gt;&lt;blink&gt;</q>",
	} {
		body := browse("/manual/search?q=" + url.QueryEscape(query)).Body.String()
		if !strings.Contains(body, want) || strings.Contains(body, "<blink") {
			t.Errorf("the results for %q lack %q, or have its markup:\n%s", query, want, body)
		}
	}

	if w := browse("/manual/search?q=" + strings.Repeat("a", maxQuery+1)); w.Code != http.StatusBadRequest {
		t.Errorf("a long query has the status %d, want 400", w.Code)
	}
}
