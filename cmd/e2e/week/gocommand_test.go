//go:build slow

package week

import (
	"debug/buildinfo"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/modfile"

	"modmirror/cmd/e2e/harness"
)

// buildCache is the cache of the test's own build, which has the compiled runtime.
var buildCache = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "env", "GOCACHE").Output()
	return strings.TrimSpace(string(out)), err
})

// direct is the GOPROXY of a client that reads the git host itself.
const direct = "direct"

var httpStatus = regexp.MustCompile(`reading https://\S+: (\d{3}) `)

// goRun is the outcome of a go command.
type goRun struct {
	code           int
	stdout, stderr string
	dir, gopath    string
}

// runGo runs the go command in a new copy of a project, with an empty module cache.
func (w *world) runGo(proxy, project string, args []string) goRun {
	files, ok := w.projects[project]
	if !ok {
		w.T.Fatalf("the situation has no project %q", project)
	}
	cache, err := buildCache()
	if err != nil {
		w.T.Fatal(err)
	}

	r := goRun{dir: w.T.TempDir(), gopath: w.T.TempDir()}
	w.writeFiles(r.dir, files)

	env := slices.Concat(w.trust, []string{
		"GOPROXY=" + proxy, "GOSUMDB=" + w.sumDBKey, "GOPATH=" + r.gopath, "GOCACHE=" + cache,
		"GOFLAGS=-modcacherw -trimpath -buildvcs=false -ldflags=-s", "GOENV=off", "GOTOOLCHAIN=local", "CGO_ENABLED=0",
	})
	if proxy == direct {
		env = append(env, w.sources.git.Env()...)
	}
	if proxy == direct || !w.situation.privateSumDB {
		env = append(env, "GONOSUMDB="+strings.Join([]string{gitHost, vanityHost, uploadHost}, ","))
	}

	r.code, r.stdout, r.stderr = w.run(r.dir, env, "go", args...)
	return r
}

// observeGo runs the go command, and returns its exit code with the versions that it has selected.
func (w *world) observeGo(proxy, project string, args []string) (result, output string) {
	r := w.runGo(proxy, project, args)

	var details []string
	switch {
	case r.code != 0:
		details = causes(r.stderr)
	case args[0] == "list":
		isProject := func(line string) bool { return line == "app" }
		details = slices.DeleteFunc(strings.Split(strings.TrimSpace(r.stdout), "\n"), isProject)
	case args[0] == "install":
		details = w.installed(filepath.Join(r.gopath, "bin", commandName))
	default:
		details = w.required(filepath.Join(r.dir, "go.mod"))
	}
	return strings.Join(append([]string{fmt.Sprint("exit ", r.code)}, details...), ", "), r.stdout + r.stderr
}

// causes returns the HTTP statuses in the errors of the go command, or else its own verdict.
func causes(stderr string) (all []string) {
	for _, m := range httpStatus.FindAllStringSubmatch(stderr, -1) {
		all = append(all, m[1])
	}
	if len(all) > 0 {
		slices.Sort(all)
		return slices.Compact(all)
	}

	verdicts := []string{"checksum mismatch", "no matching versions", "cannot find module", "does not contain package"}
	return slices.DeleteFunc(verdicts, func(v string) bool { return !strings.Contains(stderr, v) })
}

// required returns the versions that a go.mod requires.
func (w *world) required(file string) (all []string) {
	f, err := modfile.Parse(file, []byte(harness.ReadFile(w.T, file)), nil)
	if err != nil {
		w.T.Fatal(err)
	}
	for _, r := range f.Require {
		all = append(all, r.Mod.Path+" "+r.Mod.Version)
	}
	return all
}

// installed returns the version from which a program was built.
func (w *world) installed(program string) []string {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		w.T.Fatal(err)
	}
	return []string{info.Main.Path + " " + info.Main.Version}
}
