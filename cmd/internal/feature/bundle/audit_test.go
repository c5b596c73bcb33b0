package bundle

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"modmirror/replicate/catalog"
)

// A cluster with an older node stores only the sentence.
func TestSentencesOfRecordsHaveTheirFacts(t *testing.T) {
	id := NewID(time.Unix(1e9, 0))
	part := Part{ID: id, Number: 1, Of: 2, Unsigned: true}
	exported := ExportRecord("a", Contents{ID: id, Databases: []Database{{"a.example", 7}, {"b.example", 9}}}, 3, []string{"c.example"})
	imported := ImportRecord("a", part)

	for _, r := range []Record{exported, imported, ImportRecord("a", Part{ID: id, Number: 2, Of: 2})} {
		if got := catalog.OldFacts(r.Audit); !reflect.DeepEqual(got, r.Facts) {
			t.Errorf("%q: got %+v, want %+v", r.Reason, got, r.Facts)
		}
	}

	if got, want := ExportedTrees(exported.Facts), (Trees{"a.example": {7}, "b.example": {9}}); !reflect.DeepEqual(got, want) {
		t.Errorf("trees: got %v, want %v", got, want)
	}
	if got := ImportedParts(imported.Facts); !slices.Equal(got, []Part{part}) {
		t.Errorf("parts: got %v, want %v", got, part)
	}
}
