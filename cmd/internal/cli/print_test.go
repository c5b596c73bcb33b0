package cli

import (
	"errors"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/replicate/catalog"
)

func TestConfirm(t *testing.T) {
	for said, yes := range map[string]bool{"remove\n": true, " remove \n": true, "remove": true, "y\n": false, "": false, "\nremove\n": false, "demote\n": false} {
		var out strings.Builder
		if err := confirm(strings.NewReader(said), &out, "remove"); (err == nil) != yes || !strings.Contains(out.String(), `type "remove" to continue`) {
			t.Errorf("%q: %v, %q", said, err, out.String())
		}
	}
}

// The status names the log with its root, which operators compare between nodes. It says nothing of
// a log without records.
func TestStatusOfOwnLog(t *testing.T) {
	var s api.Status
	var with, without strings.Builder
	err := (screen{}).printStatus(&without, s)
	s.Node.OwnLog = &catalog.OwnLog{Name: "cluster+one", Size: 2}
	if err := errors.Join(err, (screen{}).printStatus(&with, s)); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(with.String(), "cluster+one: 2 records of private modules, root AAAA") || strings.Contains(without.String(), "own log") {
		t.Errorf("with a log:\n%s\nwithout:\n%s", with.String(), without.String())
	}
}

func TestListDropsColumnsOnlyToFitATerminal(t *testing.T) {
	modules := []api.StoredModule{{
		Module: "example.com/a/rather/long/module/path", Version: "v0.0.0-20260102030405-0123456789ab",
	}}
	for width, isWhole := range map[int]bool{0: true, 200: true, 80: false} {
		var out strings.Builder
		if err := printModules(&out, api.ModuleList{Modules: modules}, false, width, []string{"highest", "zips"}); err != nil {
			t.Fatal(err)
		}

		wantTexts(t, out.String(), true, "ZIPS", "LICENCES")
		wantTexts(t, out.String(), isWhole, modules[0].Version)
		wantTexts(t, out.String(), !isWhole, "no room for HIGHEST;")
	}
}
