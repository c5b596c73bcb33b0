package choose_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/fetch/choose"
)

var write = flag.Bool("offers.write", false, "rewrite the results in testdata/offers.txt")

const offersFile = "testdata/offers.txt"

// requests has the requests that offers.txt can name.
var requests = map[string]choose.View{
	"list":               {Want: choose.List},
	"latest":             {Want: choose.Latest},
	"cached-only list":   {Want: choose.List, Client: choose.Client{CachedOnly: true, OnlyZips: true}},
	"cached-only latest": {Want: choose.Latest, Client: choose.Client{CachedOnly: true, OnlyZips: true}},
	"mirror list":        {Want: choose.List, Client: choose.Client{WantsNotes: true}},
	"export list":        {Want: choose.List, Client: choose.Client{WantsNotes: true, OnlyRecorded: true}},
	"advice":             {Want: choose.Recommended, Client: choose.Client{ReadsLicence: true}},
	"stored latest":      {Want: choose.LatestStored},
	"page":               {Want: choose.Page, Client: choose.Client{CachedOnly: true}},
	"best stored":        {Want: choose.BestStored, Client: choose.Client{CachedOnly: true}},
}

func TestOffers(t *testing.T) {
	want, err := os.ReadFile(offersFile)
	if err != nil {
		t.Fatal(err)
	}

	var got strings.Builder
	var title string
	var w *world
	for line := range strings.Lines(string(want)) {
		request, _, isResult := strings.Cut(line, "->")
		switch fields := strings.Fields(line); {
		case len(fields) == 0 || fields[0] == "#":
		case fields[0] == "==":
			title, w = strings.TrimSpace(line), new(world)
		case isResult:
			result := fmt.Sprintf("%-19s-> %s\n", strings.TrimSpace(request), w.describe(t, strings.TrimSpace(request)))
			if result != line && !*write {
				t.Errorf("%s\ngot  %swant %s", title, result, line)
			}
			line = result
		default:
			w.read(t, fields)
		}
		got.WriteString(line)
	}

	if *write {
		if err := os.WriteFile(offersFile, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// describe returns the offer for a request, as offers.txt shows it.
func (w *world) describe(t *testing.T, request string) string {
	view, ok := requests[request]
	if !ok {
		t.Fatalf("unknown request %q", request)
	}

	offer, costs, _ := w.choose(t, view)
	parts := []string{strings.Join(offer.Versions, " ") + offer.Latest}
	switch {
	case offer.Denial.Err != nil:
		parts[0] = "error: " + offer.Denial.Err.Error()
	case parts[0] == "":
		parts[0] = "none"
	}

	if view.Want == choose.Page {
		parts[0] = fmt.Sprintf("%s of [%s]", cmp.Or(offer.Latest, "none"), strings.Join(offer.Versions, " "))
		parts = append(parts, "shows "+offer.Shown)
	} else if view.Want == choose.BestStored {
		parts[0] = offer.Shown
	}
	if offer.Deprecating != offer.Retracting {
		parts = append(parts, "deprecation from "+offer.Deprecating)
	}
	if notes := offer.NoteLines(); notes != "" {
		parts = append(parts, "notes "+strings.Join(strings.Fields(notes), " "))
	}
	if len(offer.Omitted) > 0 && offer.Denial.Err == nil {
		parts = append(parts, "omits "+offer.DescribeOmitted())
	}
	if len(costs) > 0 {
		parts = append(parts, "costs "+strings.Join(costs, ", "))
	}
	return strings.Join(parts, " | ")
}

// Each call of Choose reads all versions, so their number must not decide the number of calls.
func TestLongListNeedsFewCalls(t *testing.T) {
	for name, words := range map[string][]string{
		"each minor version is stored": {"zip", "old"},
		"no age can be looked up":      {"age-fails"},
	} {
		t.Run(name, func(t *testing.T) {
			w := new(world)
			w.read(t, []string{"v0.1.0", "listed", "zip"})
			for i := range 5000 {
				w.read(t, slices.Concat([]string{fmt.Sprintf("v1.%d.0", i), "listed"}, words))
			}

			const want = 20
			if _, _, calls := w.choose(t, requests["list"]); calls > want {
				t.Errorf("a list takes %d calls, want at most %d", calls, want)
			}
		})
	}
}
