//go:build linux || darwin

package cli

import (
	"errors"
	"io"
	"testing"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
)

func TestRestoreTakesTheDatabasesOfTheNode(t *testing.T) {
	places, unit, dir := runfile.Places, config.SystemUnit, t.TempDir()
	t.Cleanup(func() { runfile.Places, config.SystemUnit = places, unit })
	runfile.Places = func() []runfile.Place { return []runfile.Place{{Dir: dir, Trusted: true}} }
	config.SystemUnit = config.Unit{Running: dir, Config: configFileWith(t, "sumdb: stopped")}

	want := func(databases string, flags ...string) {
		t.Helper()
		cmd, _, _ := Root(config.Build{}).Find([]string{"restore"})
		cmd.SetErr(io.Discard)

		err := errors.Join(cmd.ParseFlags(flags), loadNodeDatabases(cmd))
		if got := cmd.Flag("sumdb").Value.String(); err != nil || got != "["+databases+"]" {
			t.Errorf("with %q, --sumdb is %s, want %s: %v", flags, got, databases, err)
		}
	}
	want("stopped", "--data-dir", dir)

	started := &runfile.Started{Config: configFileWith(t, "sumdb: running")}
	node := runfile.Node{DataDir: t.TempDir(), Server: "http://localhost:1", Started: started}
	withdraw, err := runfile.Announce(node, "id")
	if err != nil {
		t.Fatal(err)
	}
	defer withdraw()

	want("running", "--check")
	want("typed", "--sumdb", "typed")
	want("sum.golang.org", "--config", configFileWith(t, "{}"))
}
