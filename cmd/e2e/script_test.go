package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/sumdb/sumdbtest"
)

// goCache returns this machine's build cache, so that a test's go command need not compile the
// standard library.
func goCache(t *testing.T) string {
	t.Helper()
	out, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

// TestScript runs testdata/script: the real go command against real modmirror processes, whose upstream and checksum
// database live in this test and misbehave when told to. The scripts' own commands are in scriptcmd_test.go.
func TestScript(t *testing.T) {
	if testing.Short() {
		t.Skip("starts real processes")
	}

	cache := goCache(t)
	testscript.Run(t, testscript.Params{
		Dir:                 filepath.Join("testdata", "script"),
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup:               func(env *testscript.Env) error { return setupScript(env, cache) },
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"mirror":     cmdMirror,
			"upstream":   cmdUpstream,
			"sumdb":      cmdSumDB,
			"get":        cmdGet,
			"poll":       cmdPoll,
			"asked":      cmdAsked,
			"wait-asked": cmdWaitAsked,
			"damage":     cmdDamage,
			"snapshot":   cmdSnapshot,
		},
	})
}

// world holds the servers and processes of one script.
type world struct {
	up      *mirrortest.Upstream
	db      *sumdbtest.Database
	other   *sumdbtest.Database // the history that db forked to
	mirrors map[string]*harness.Process
}

type worldKey struct{}

func worldOf(ts *testscript.TestScript) *world { return ts.Value(worldKey{}).(*world) }

// setupScript gives a script an upstream with the modules of testdata/modules, and a checksum
// database for them. Its go command has empty caches, and is configured with only the mirror and
// the database's key.
func setupScript(env *testscript.Env, goCache string) error {
	w := &world{up: mirrortest.New(), db: sumdbtest.New(harness.DatabaseName), mirrors: make(map[string]*harness.Process)}
	env.Defer(w.up.Close)
	env.Values[worldKey{}] = w
	if err := harness.LoadModules(w.up, w.db); err != nil {
		return err
	}

	peer, err := harness.FreeAddress()
	if err != nil {
		return err
	}
	modcache := filepath.Join(env.WorkDir, "modcache")
	env.Vars = append(env.Vars,
		"HOME="+filepath.Join(env.WorkDir, "home"),
		"GOCACHE="+goCache,
		"GOPATH="+filepath.Join(env.WorkDir, "gopath"),
		"GOMODCACHE="+modcache,
		"GOENV=off",
		"GOTOOLCHAIN=local",
		"GOFLAGS=-modcacherw -mod=mod -trimpath", // as other tests build, so that they share the standard library
		"CGO_ENABLED=0",
		harness.QuickExit,
		harness.NoTelemetry,
		"GOSUMDB="+w.db.Key(),
		"GOPROXY=http://not-started.invalid",
		"UPSTREAM="+w.up.URL(),
		"PEER="+peer,
		"SUMDB="+w.db.Key(),
		"NO_PROXY=*",
	)
	env.Defer(func() {
		for _, p := range w.mirrors {
			p.Kill()
		}
	})
	return os.MkdirAll(filepath.Join(env.WorkDir, "home"), 0o755)
}

// usageOf ends a script that called one of its own commands wrongly.
func usageOf(ts *testscript.TestScript, format string, args ...any) {
	ts.Fatalf("usage: %s", fmt.Sprintf(format, args...))
}
