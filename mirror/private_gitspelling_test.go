package mirror_test

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream/git/gittest"
)

// A push event has the capitals of the repository's name. The version gets those of its go.mod.
func TestFetchTagWithOtherCapitals(t *testing.T) {
	t.Parallel()
	const event = "corp.example/team/Secret"
	h := gittest.New(t)
	h.Create("team/Secret", gittest.Commit{Files: map[string]string{"go.mod": "module " + rig.SecretV.Path}, Tags: []string{"v1.0.0"}})
	if err := os.Symlink("Secret", filepath.Join(h.Dir, "team", "secret")); err != nil {
		t.Fatal(err)
	}
	g := rig.New(t, rig.Served, func(c *rig.Setup) { c.Upstream = openGit(t, h) })
	im := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered)
	if err := im.FetchTag(t.Context(), module.Version{Path: event, Version: "v1.0.0"}); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]bool{rig.SecretV.Path: true, event: false} {
		if man, err := im.Stored(t.Context(), module.Version{Path: path, Version: "v1.0.0"}); man.IsHeld() != want || err != nil {
			t.Errorf("%s is held: %v, %v; want %v", path, man.IsHeld(), err, want)
		}
	}
}
