package importer

import (
	"context"
	"os"
	"slices"
	"testing"
	"testing/fstest"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/warm/modlist"
)

// emptyMirror accepts every version, and records the calls of Prepare.
type emptyMirror struct{ prepared []string }

func (*emptyMirror) State(context.Context, module.Version) (api.ImportState, error) {
	return api.ImportState{}, nil
}
func (*emptyMirror) Import(context.Context, gate.Offer) error { return nil }

func (m *emptyMirror) Prepare(_ context.Context, mv module.Version) error {
	m.prepared = append(m.prepared, mv.Path)
	return nil
}

func TestSmallVersionNeedsNoPrepare(t *testing.T) {
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"a.example/small/@v/v1.0.0.zip": {Data: make([]byte, SmallVersion)},
		"a.example/large/@v/v1.0.0.zip": {Data: make([]byte, SmallVersion+1)},
	})
	if err != nil {
		t.Fatal(err)
	}
	from, err := source.OpenDir(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()

	var to emptyMirror
	report, err := Run(t.Context(), Config{Source: from, Target: &to, Sums: &modlist.List{}, Jobs: 1,
		Problem: func(p Problem) { t.Error(p) }, Progress: func(int) {}})

	if err != nil || report.Imported != 2 || !slices.Equal(to.prepared, []string{"a.example/large"}) {
		t.Errorf("Run = %+v, %v; prepared %v, want only the large version", report, err, to.prepared)
	}
}
