package guard

import (
	"context"
	"fmt"
	"io/fs"
	"testing"

	"golang.org/x/mod/module"
)

// catalogWithoutInfo is a Catalog that stores no .info files.
type catalogWithoutInfo struct{ Catalog }

func (catalogWithoutInfo) Info(context.Context, module.Version) ([]byte, error) { return nil, nil }

// tagSource is a Source that resolves every tag, unless err is set.
type tagSource struct {
	Source
	err error
}

func (s tagSource) Resolve(_ context.Context, mv module.Version) ([]byte, error) {
	return fmt.Appendf(nil, `{"Version":%q,"Time":"2020-01-01T00:00:00Z"}`, mv.Version), s.err
}

// A search that reaches maxTagLookups is partial as long as repeating it gets further.
func TestSearchBeyondLookupLimit(t *testing.T) {
	t.Parallel()
	isPartial := func(g *Guard) bool {
		s := &commitSearch{
			Module:    Module{guard: g, path: "example.com/m"},
			Question:  Question{LookUp: true},
			lookupCtx: t.Context(),
		}
		for i := range maxTagLookups + 1 {
			if _, err := s.commitOf(t.Context(), s.At(fmt.Sprintf("v1.0.%d", i)), unknownCommit); err != nil {
				t.Fatal(err)
			}
		}
		return s.partial
	}

	g := New(Config{Catalog: catalogWithoutInfo{}, Source: tagSource{}})
	if !isPartial(g) {
		t.Error("the first search skipped a tag, but is not partial")
	}
	if isPartial(g) {
		t.Error("the second search is still partial")
	}

	g = New(Config{Catalog: catalogWithoutInfo{}, Source: tagSource{err: fs.ErrNotExist}})
	if isPartial(g) {
		t.Error("a search among deleted tags is partial, and would be repeated forever")
	}
}
