package guard

import (
	"fmt"
	"testing"

	"golang.org/x/mod/module"
)

func TestMemoIsBoundedAndKeepsUsedVersions(t *testing.T) {
	m := newVersionCache[int]()
	used := module.Version{Path: "example.com/used", Version: "v1.0.0"}
	m.put(used, 1)
	for i := range 60_000 {
		m.put(module.Version{Path: "example.com/m", Version: fmt.Sprint("v1.0.", i)}, i)
		if _, ok := m.Get(used); !ok {
			t.Fatalf("a version in use is forgotten after %d others", i)
		}
	}
	if n, _ := m.Size(); n > 30_000 {
		t.Errorf("the memo has %d versions", n)
	}
}
