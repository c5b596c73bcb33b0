package guard_test

import (
	"errors"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
)

func TestRemovalRefusesOnlyZipOfItsVersion(t *testing.T) {
	removal := new(fetchtest.OneRemoval)
	n := fetchtest.NewNode(t, func(c *fetchtest.Config) { c.Removals = removal })
	bad, good := n.Add("example.com/m@v1.0.0"), n.Add("example.com/m@v1.1.0")
	removal.Module = bad

	wantMayStore := func(mv module.Version, k artifact.Kind, want error) {
		t.Helper()
		if got := n.Guard.MayStore(t.Context(), artifact.Manifest{Module: mv}, k); !errors.Is(got, want) {
			t.Errorf("MayStore(%s, %s) = %v, want %v", mv, k, got, want)
		}
	}

	removal.Toggle()
	wantMayStore(bad, artifact.Zip, artifact.ErrPolicy)
	wantMayStore(bad, artifact.Mod, nil) // other modules need it for their build lists
	wantMayStore(good, artifact.Zip, nil)

	removal.Toggle()
	wantMayStore(bad, artifact.Zip, nil)
}
