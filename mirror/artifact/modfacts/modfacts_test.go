package modfacts

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

func TestFactsAfterNews(t *testing.T) {
	list := strings.Fields
	mistyped := Facts{FromGit: list("v1.90.0"), Untagged: list("v1.90.0"), HasNotes: true}

	for name, tt := range map[string]struct {
		before Facts
		news   News
		want   Facts
	}{
		"a fetched version is from git": {
			before: Facts{FromGit: list("v1.10.0")},
			news:   News{Fetched: list("v1.9.0")},
			want:   Facts{FromGit: list("v1.9.0 v1.10.0")},
		},
		"a version from git loses its tag": {
			before: Facts{FromGit: list("v1.90.0")},
			news:   News{Missing: list("v1.90.0"), Listed: list("v1.9.0")},
			want:   mistyped,
		},
		"also before its fetch is committed": {
			news: News{Fetched: list("v1.90.0"), Missing: list("v1.90.0")},
			want: mistyped,
		},
		"an imported version has no tag to lose": {news: News{Missing: list("v1.0.0")}},
		"another mirror reports a deleted tag": {
			news: News{Untagged: list("v1.90.0")},
			want: Facts{Untagged: list("v1.90.0"), HasNotes: true},
		},
		"a listed version beats such a report": {news: News{Untagged: list("v1.0.0"), Listed: list("v1.0.0")}},
		"other tags undo nothing":              {before: mistyped, news: News{Listed: list("v1.91.0")}, want: mistyped},
		"its own tag returns": {
			before: mistyped,
			news:   News{Listed: list("v1.90.0")},
			want:   Facts{FromGit: list("v1.90.0"), HasNotes: true},
		},
		"a module becomes a package": {news: News{Place: new(Package)}, want: Facts{Place: Package, HasNotes: true}},
		"a package stays one without news of its place": {
			before: Facts{Place: Package, HasNotes: true},
			news:   News{Listed: list("v1.0.0")},
			want:   Facts{Place: Package, HasNotes: true},
		},
		"a package becomes a module again": {
			before: Facts{Place: Package, HasNotes: true},
			news:   News{Place: new(Module)},
			want:   Facts{HasNotes: true},
		},
		"an ordinary module gets no notes": {news: News{Place: new(Module), Listed: list("v1.0.0")}},
	} {
		t.Run(name, func(t *testing.T) {
			if got := tt.before.After(tt.news); !reflect.DeepEqual(got, tt.want) {
				t.Errorf("After() = %+v, want %+v", got, tt.want)
			}

			change := tt.before.ChangeBy(tt.news)
			if got := tt.before.After(change); !reflect.DeepEqual(got, tt.want) {
				t.Errorf("After(%+v) = %+v, want %+v", change, got, tt.want)
			}
			if again := tt.want.ChangeBy(tt.news); !again.IsEmpty() {
				t.Errorf("the same news changes the facts again: %+v", again)
			}
		})
	}
}

func TestLongListOfDeletedTagsKeepsTheHighest(t *testing.T) {
	var news News
	for i := range MaxUntagged / 8 {
		news.Untagged = append(news.Untagged, fmt.Sprintf("v1.%d.0", i))
	}

	got := Facts{}.After(news)
	if size := len(artifact.FormatList(got.Untagged)); size > MaxUntagged {
		t.Errorf("the list has %d bytes, want at most %d", size, MaxUntagged)
	}
	if lowest, highest := news.Untagged[0], news.Untagged[len(news.Untagged)-1]; got.IsUntagged(lowest) || !got.IsUntagged(highest) {
		t.Errorf("the list goes from %s to %s, want it to end with %s", got.Untagged[0], got.Untagged[len(got.Untagged)-1], highest)
	}
}

func TestPlaceSurvivesTheWire(t *testing.T) {
	for _, place := range []Place{Module, Package, PackageElsewhere} {
		if byCodes, byError := ParsePlace(place.Codes()), PlaceOf(place.NotFound("m")); byCodes != place || byError != place {
			t.Errorf("place %d comes back as %d from its codes, and as %d from its error", place, byCodes, byError)
		}
	}
	if got := PlaceOf(errors.Join(fs.ErrNotExist, artifact.ErrAbsentElsewhere)); got != Module {
		t.Errorf("a plain 404 from another repository states place %d, want none", got)
	}
}
