package repotest

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/guard/ledger"
)

// A copy ends the warning about lost downloads, so the manual's steps must not leave any behind.
func TestCopiedLedgerHasDownloadsOfEdges(t *testing.T) {
	t.Parallel()
	dir, now := t.TempDir(), time.Now()
	mv := module.Version{Path: "example.com/m", Version: "v1.0.0"}
	fill := func(name, client string, edges ...string) {
		l := ledger.Open(ledger.Config{Dir: filepath.Join(dir, name)})
		defer l.Close()

		l.Record(client, mv, "", now)
		rows := []ledger.Row{{Client: client, Module: mv.Path, Version: mv.Version, First: now, Last: now, Count: 1}}
		for _, edge := range edges {
			if err := l.Receive(t.Context(), edge, "AAAAAAAA", rows); err != nil {
				t.Fatal(err)
			}
		}
	}
	fill("old-ledger", "old", "paris", "rome")
	fill("ledger", "kept", "paris")

	_, section, _ := strings.Cut(harness.ReadDoc(t, "cluster.md"), "### Copy a ledger")
	script := strings.ReplaceAll(harness.CodeFence.FindStringSubmatch(section)[1], "/var/lib/modmirror", ".")
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	l := ledger.Open(ledger.Config{Dir: filepath.Join(dir, "ledger")})
	defer l.Close()
	answer, err := l.Rows(t.Context(), ledger.Query{}, nil)

	var got []string
	for _, row := range answer.Rows {
		got = append(got, row.Client+"@"+row.Edge)
	}
	slices.Sort(got)
	if want := []string{"kept@", "kept@paris", "old@", "old@paris", "old@rome"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got the clients %q, %v; want %q", got, err, want)
	}
}
