package bundle

import (
	"reflect"
	"slices"
	"testing"
	"time"
)

func TestRecordsHaveTheirFacts(t *testing.T) {
	id := NewID(time.Unix(1e9, 0))
	part := Part{ID: id, Number: 1, Of: 2, Unsigned: true}
	exported := ExportRecord("a", Contents{ID: id, Databases: []Database{{"a.example", 7}, {"b.example", 9}}}, 3, []string{"c.example"})
	imported := ImportRecord("a", part)

	if got, want := ExportedTrees(exported.Facts), (Trees{"a.example": {7}, "b.example": {9}}); !reflect.DeepEqual(got, want) {
		t.Errorf("trees: got %v, want %v", got, want)
	}
	if got := ImportedParts(imported.Facts); !slices.Equal(got, []Part{part}) {
		t.Errorf("parts: got %v, want %v", got, part)
	}
}
