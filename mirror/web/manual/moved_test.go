package manual

import (
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/web/markdown"
)

// exists reports whether "page" or "page#anchor" is in today's manual.
func exists(link string) bool {
	name, anchor, _ := strings.Cut(link, "#")
	p := pageNamed(name)
	hasAnchor := func(h markdown.Heading) bool { return h.ID == anchor }
	return p != nil && (anchor == "" || slices.ContainsFunc(p.rendered().Headings, hasAnchor))
}

// arrival returns where a browser ends that opens a link, by the redirect and as manual.js does.
func arrival(link string) string {
	name, anchor, _ := strings.Cut(link, "#")
	w := browse("/manual/" + name)
	if to, ok := strings.CutPrefix(w.Header().Get("Location"), "/go/manual/"); ok {
		w = browse("/manual/" + to)
		name, _, _ = strings.Cut(to, "?")
	}

	if m := regexp.MustCompile(`href="\./([^"]*)" data-anchor="` + anchor + `"`).FindStringSubmatch(w.Body.String()); m != nil {
		return m[1]
	}
	return name + "#" + anchor
}

func TestReleasedLinks(t *testing.T) {
	t.Parallel()
	list, err := os.ReadFile("testdata/released.txt")
	if err != nil {
		t.Fatal(err)
	}

	_, links, _ := strings.Cut(string(list), "\n")
	for link := range strings.FieldsSeq(links) {
		if to := arrival(link); !exists(to) {
			t.Errorf("%s leads to %s, which does not exist; add a line to moved.txt", link, to)
		}
	}
}

func TestMoves(t *testing.T) {
	t.Parallel()
	for name, list := range moves() {
		for _, m := range list {
			if from := name + "#" + m.Anchor; exists(from) || !exists(m.To) {
				t.Errorf("moved.txt: %s still exists, or %s does not", from, m.To)
			}
		}
	}

	for link, want := range map[string]string{
		"room.md":             "storage#limit-the-size",
		"room#other-copies":   "policy#other-copies",
		"own-sumdb#faults":    "checksum-database#faults",
		"monitoring#problems": "reference-monitoring#problems",
		"limits#edges":        "reference-limits#edges",
	} {
		if got := arrival(link); got != want {
			t.Errorf("%s leads to %s, want %s", link, got, want)
		}
	}

	if w := browse("/manual/unknown"); w.Code != http.StatusNotFound {
		t.Errorf("an unknown page has the status %d, want 404", w.Code)
	}
	if strings.Contains(browse("/manual/storage?from=unknown").Body.String(), "moved former") {
		t.Error("a page says that it replaces an unknown page")
	}
}
