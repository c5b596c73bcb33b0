//go:build bench && linux

package bench

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// bundle measures BUNDLE (10,000) small versions, where the cost of each commit counts, and a
// twentieth as many large ones. The rows about memory compare each bundle with a tenth of it.
func (b *bench) bundle(t *testing.T) {
	count := numberOf(t, "BUNDLE", 10_000)
	t.Run("small", func(t *testing.T) {
		s := b.newBulk(t, "bundle", count, numberOf(t, "IMPORT_FILES", 4))
		args, imported := s.bundleRows(ratioAtMost(2.5))
		s.downloadsDuring(s.startOffline("tenth"), imported, args...)
	})
	t.Run("large", func(t *testing.T) {
		b.newBulk(t, "bundle", max(count/20, 1), 300).bundleRows(ratioAtMost(2))
	})
}

// bundleRows returns the arguments that import the whole bundle, and the costs of that import.
func (s *bulk) bundleRows(aim harness.Aim) (args []string, imported costs) {
	var tenth, all transfer
	s.fillOuter(0, s.tenth())
	s.carry("tenth", &tenth)
	s.fillOuter(s.tenth(), s.count)
	for round := range s.bench.rounds {
		args = s.carry(fmt.Sprint("inner", round), &all)
	}

	s.row("export, s (peer: import --dry-run)", all.checked.seconds, all.exported.seconds, ratioAtMost(2))
	s.row("import, s (peer: import --dry-run)", all.checked.seconds, all.imported.seconds, aim)
	s.row("export, processor time for each, ms (peer: import --dry-run)", all.checked.cpu, all.exported.cpu, harness.Aim{})
	s.row("import, processor time for each, ms (peer: import --dry-run)", all.checked.cpu, all.imported.cpu, harness.Aim{})
	s.memoryRows("export, ", tenth.exported, all.exported)
	s.memoryRows("import, ", tenth.imported, all.imported)
	return args, all.imported
}

// transfer has the costs of the steps over an air gap.
type transfer struct{ exported, checked, imported costs }

func (s *bulk) fillOuter(first, end int) {
	stockRange(s.MoveSite, first, end, s.sources)
	outer := s.startIn("outer")
	s.WantExit(s.ImportCommand("store"), 0)
	s.MustStop(outer)
}

// carry exports all versions, checks the bundle without a mirror, and imports it into a new offline
// node with this name. It returns the arguments of the import.
func (s *bulk) carry(name string, into *transfer) []string {
	outer := s.startIn("outer")
	into.exported.add(s.measure(outer, s.Command(s.Bin, "export", "--data-dir", s.Data, "--all", name+"-bundle.tar")))
	args, err := filepath.Glob(filepath.Join(s.Dir, name+"-bundle*.tar")) // a long list of contents needs parts
	report(s.T, err)
	args = append(args, "--exporter-key="+strings.TrimSpace(s.MustRun("signing-key", "--data-dir", s.Data)))
	s.MustStop(outer)

	inner := s.startOffline(name)
	into.checked.add(s.measure(inner, s.ImportCommand(append(args, "--dry-run", "--sumdb", s.DB.Key())...)))
	into.imported.add(s.measure(inner, s.ImportCommand(args...)))
	s.MustStop(inner)
	return args
}

func (s *bulk) startOffline(data string) *harness.Process {
	s.Data = filepath.Join(s.Dir, data)
	p, err := harness.StartProcess(s.Bin, s.Dir, s.Data+".log", s.Env(),
		[]string{"--offline", "--data-dir", s.Data, "--drain-delay", "0s", "--sumdb", s.DB.Key()})
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(p.Kill)
	return p
}
