package repotest

import (
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

// A tree is a directory and its packages in layers, from the top down. A package may import only
// packages of lower layers. A package without an entry shares that of its parent directory.
type tree struct {
	dir    string
	layers []string // the packages of each layer, relative to dir
}

// The three libraries do not import each other. The program imports them, and all import the base.
var (
	program = tree{"cmd/modmirror", []string{
		".",
		"cli",
		"node doctor setup dist",
		"bundle",
		"accesslog debug importer help web",
		"control",
		"admin backup warm",
		"edges",
		"sites backup/tend",
		"config backup/continuous",
		"front laptop people",
		"runfile progress",
	}}
	libraries = []tree{
		{"mirror", []string{
			".",
			"offer prefetch",
			"fetch",
			"guard resolve transfer edge",
			"upkeep feed malware repack access browse",
			"gate upstream policy shadow flight rules",
			"store bucket git advisory ledger private predict",
			"names credential fairshare gomod units",
			"versions",
		}},
		{"replicate", []string{"cluster", ".", "catalog peer"}},
		{"sumdb", []string{"own relay", ". witness"}},
	}
	base = tree{"mirror", []string{"disk", "artifact lru textfile"}}
)

// A position is the entry of a package in a tree.
type position struct {
	tree  *tree
	layer int
	entry string
}

// positions returns the position of each entry, by its directory.
func positions() map[string]position {
	all := map[string]position{}
	for _, tr := range []*tree{&program, &libraries[0], &libraries[1], &libraries[2], &base} {
		for i, layer := range tr.layers {
			for name := range strings.FieldsSeq(layer) {
				dir := path.Join(tr.dir, name)
				all[dir] = position{tr, i, dir}
			}
		}
	}
	return all
}

// positionOf returns the position of a package. Packages do not inherit the entry of a tree's top
// directory.
func positionOf(all map[string]position, pkg string) (position, error) {
	for dir := pkg; dir != "."; dir = path.Dir(dir) {
		if p, ok := all[dir]; ok && (dir == pkg || dir != p.tree.dir) {
			return p, nil
		}
	}
	return position{}, fmt.Errorf("%s is in no layer: add it to imports_test.go", pkg)
}

func (p position) mayImport(other position) bool {
	if p.tree == other.tree {
		return p.entry == other.entry || p.layer < other.layer
	}
	return p.tree == &program || other.tree == &base
}

// A package imports only lower layers. So the program links no test code, which is in no layer, and
// only replicate imports Raft and bbolt.
func TestImports(t *testing.T) {
	const module = "modmirror/"
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f",
		`{{.ImportPath}} {{join .Imports " "}}`, module+program.dir)
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	all, linked := positions(), map[string]bool{}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		pkg, ours := strings.CutPrefix(fields[0], module)
		if !ours {
			continue
		}
		from, err := positionOf(all, pkg)
		if err != nil || slices.Contains(fields[1:], "testing") {
			t.Errorf("the program links %s, which has no layer or is test code (%v)", pkg, err)
			continue
		}
		linked[from.entry] = true
		for _, imported := range fields[1:] {
			if name, ours := strings.CutPrefix(imported, module); ours {
				if to, err := positionOf(all, name); err == nil && !from.mayImport(to) {
					t.Errorf("%s imports %s, which is not below it", pkg, name)
				}
			} else if isStorage(imported) && from.tree.dir != "replicate" {
				t.Errorf("%s imports %s, which is for replicate only", pkg, imported)
			}
		}
	}
	for dir := range all {
		if !linked[dir] {
			t.Errorf("the program does not link %s: remove its entry", dir)
		}
	}
}

func isStorage(pkg string) bool {
	return strings.HasPrefix(pkg, "github.com/hashicorp/raft") || strings.HasPrefix(pkg, "go.etcd.io/bbolt")
}
