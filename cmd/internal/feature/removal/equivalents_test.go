package removal

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/origin/origintest"
)

func TestContentUnderOtherNames(t *testing.T) {
	const hash, moved, pseudo = `"Hash":"abcdefabcdef"`, `"ReadAs":"a.io/lib"`, "v0.0.0-20260101000000-abcdefabcdef"
	c := origintest.Catalog{
		{Path: "a.io/Lib", Version: "v1.0.0"}:      hash,
		{Path: "a.io/lib", Version: "v1.0.0"}:      "",
		{Path: "a.io/lib", Version: "v1.0.0-rc.1"}: hash,
		{Path: "a.io/lib", Version: "v1.1.0"}:      "",
		{Path: "a.io/lib/sub", Version: "v1.0.0"}:  hash, // another module of the repository
		{Path: "a.io/old", Version: pseudo}:        moved,
		{Path: "a.io/old", Version: "v1.0.0"}:      moved,
		{Path: "a.io/old", Version: "v1.1.0"}:      moved,
		{Path: "a.io/fork", Version: "v1.0.0"}:     hash,
	}
	const want = "[a.io/Lib@v1.0.0 a.io/lib@v1.0.0-rc.1 a.io/lib@v1.0.0 a.io/old@" + pseudo + " a.io/old@v1.0.0]"
	for _, path := range []string{"a.io/LIB", "a.io/old"} {
		found, err := findEquivalents(t.Context(), c, module.Version{Path: path, Version: "v1.0.0"}, slices.Collect(maps.Keys(c)))
		if got := fmt.Sprint(found.stored); err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", path, got, err, want)
		}
	}
}
