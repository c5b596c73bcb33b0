package runfile

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"modmirror/mirror/base/printable"
)

// Find returns the running node that a command should talk to, or nil. If dir is set, Find looks
// only for the node with that data directory. Otherwise Find tries, in order: the node in
// defaultDir, the only node that satisfies isPreferred, the only node on this machine, and the
// first node if all belong to one cluster.
func Find(dir, defaultDir string, isPreferred func(Node) bool) (*Node, error) {
	trusted := dir != "" // the operator has named the directory explicitly
	if node, err := read(filepath.Join(cmp.Or(dir, defaultDir), FileName), trusted); err == nil {
		return &node, nil
	}

	var preferred []Node
	all := All()
	for _, node := range all {
		// The read above fails if this user has no access to the data directory. The node can then
		// still be found through the copy of its run file in one of the Places.
		if dir != "" && sameDir(node.DataDir, dir) {
			return &node, nil
		}
		if isPreferred(node) {
			preferred = append(preferred, node)
		}
	}

	switch {
	case dir != "" || len(all) == 0:
		return nil, nil
	case len(preferred) == 1:
		return &preferred[0], nil
	case len(all) == 1:
		return &all[0], nil
	case IsOneCluster(all):
		all[0].OneOfMany = true
		return &all[0], nil
	}
	return nil, errors.New(ChoiceMessage(all))
}

// IsOneCluster reports whether all nodes are known to be members of the same cluster.
func IsOneCluster(all []Node) bool {
	return !slices.ContainsFunc(all, func(n Node) bool { return n.Cluster == "" || n.Cluster != all[0].Cluster })
}

// All returns the running nodes on this machine that this user can find.
func All() (all []Node) {
	seen := make(map[string]bool)
	for _, p := range Places() {
		for _, path := range runFilesIn(p.Dir) {
			if r, err := read(path, p.Trusted); err == nil && !seen[r.Server] {
				seen[r.Server] = true
				all = append(all, r)
			}
		}
	}

	slices.SortFunc(all, func(a, b Node) int { return strings.Compare(a.DataDir, b.DataDir) })
	return all
}

// CheckAddressFree prevents a command meant for the stopped node in dir from reaching a different
// node. It returns an error if hasAddress reports that a running node listens on the address that
// the command would use.
func CheckAddressFree(dir string, hasAddress func(Node) bool) error {
	if dir == "" {
		return nil
	}

	all := All()
	if i := slices.IndexFunc(all, hasAddress); i >= 0 {
		return fmt.Errorf("no mirror runs on %s; the one at %s keeps its data in %s",
			dir, all[i].Server, all[i].DataDir)
	}
	return nil
}

// ChoiceMessage returns a message that lists the running nodes and tells the operator how to choose
// one.
func ChoiceMessage(all []Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d mirrors run on this machine; choose one with --data-dir:", len(all))
	for _, r := range all {
		fmt.Fprintf(&b, "\n  --data-dir %s  (%s)", printable.Shell(r.DataDir), r.Server)
	}
	return b.String()
}

// OtherUsersHint lists the mirrors that other users run, as a suffix for an error message. It
// returns "" unless called by root. Another user's mirror is never selected automatically, because
// any user can forge a run file.
func OtherUsersHint() string {
	if os.Geteuid() != 0 {
		return ""
	}

	var b strings.Builder
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), "modmirror-*")) // fails only on a malformed pattern
	for _, dir := range dirs {
		for _, path := range runFilesIn(dir) {
			if _, err := read(path, distrustDirOwner); err == nil {
				continue // skip root's own directory
			}
			r, err := read(path, trustDirOwner)
			if err == nil && !strings.ContainsFunc(r.DataDir, func(c rune) bool { return !unicode.IsPrint(c) }) {
				fmt.Fprintf(&b, "\n  --data-dir %s", printable.Shell(r.DataDir))
			}
		}
	}

	if b.Len() == 0 {
		return ""
	}
	return "\nother users run mirrors on this machine; to choose one:" + b.String()
}

func sameDir(a, b string) bool {
	if abs, err := filepath.Abs(b); err == nil && abs == a {
		return true
	}
	return SameFile(a, b)
}

// SameFile reports whether two paths lead to the same existing file.
func SameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}
