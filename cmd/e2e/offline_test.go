//go:build long

package e2e

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/mirrortest"
)

var (
	offlineFirst = flag.Int("offline.first", 1, "the first seed of TestProjectsBuildOffline")
	offlineSeeds = flag.Int("offline.seeds", 2, "the number of its seeds")
)

// After warm, the go commands of a random project work in an outage, although the mirror has listed
// newer versions whose zips it lacks. After export, they work on an offline mirror. In both cases,
// "go install" selects the same versions as with the upstream.
func TestProjectsBuildOffline(t *testing.T) {
	t.Parallel()
	for seed := *offlineFirst; seed < *offlineFirst+*offlineSeeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			p := &randomProject{airGap: newAirGap(t), rand: rand.New(rand.NewPCG(uint64(seed), 0)), cache: goCache(t)}
			p.publish()
			args, commands := p.create(seed%2 == 0)
			tools := p.publishTools()
			for _, tool := range tools {
				args = append(args, tool.argument)
			}

			check := func(mirror *harness.Process, client, report string) {
				for _, command := range commands {
					if _, _, err := p.goCommand(mirror.URL, client, command); err != nil {
						_, _, onlineErr := p.goCommand(p.Upstream.URL(), "online", command)
						t.Errorf("%s: %v\nwith the upstream: %v", client, err, onlineErr)
					}
				}
				for _, tool := range tools {
					p.wantInstall(mirror, client, report, tool)
				}
			}

			// Prefetch would hide what the commands miss.
			online := []string{"--no-look-ahead", "--upstream", p.upstream(seed%4 < 2)}
			mirror := p.Start(online...)
			report := p.wantExit(0, append([]string{"warm", "--server", mirror.URL}, args...)...)
			p.listLibraries(mirror)
			p.MustStop(mirror)
			mirror = p.Start("--upstream", failingUpstream(t), "--retry-for", "0s")
			check(mirror, "outage", report)
			p.MustStop(mirror)

			p.Start(online...)
			report = p.export(exitOK, "bundle", args...)
			inner, importBundle := p.startOffline("inner")
			importBundle(exitOK, p.file("bundle"), p.keyFlag())
			check(inner, "offline", report)
		})
	}
}

// listLibraries requests each library's list, as a bot does. It waits until the mirror has stored the
// latest go.mod of the libraries that have a stored zip.
func (p *randomProject) listLibraries(mirror *harness.Process) {
	for i := range randomLibraries {
		latest := module.Version{Path: fmt.Sprint("ex.test/l", i), Version: fmt.Sprintf("v1.%d.0", randomVersions-1)}
		list := "/" + latest.Path + "/@v/list"
		p.WantStatus(mirror, list, http.StatusOK)

		if status, _ := p.Get(mirror, "/cached-only"+list); status == http.StatusOK {
			p.WaitStatus(mirror, "/cached-only"+modAt(latest), http.StatusOK)
		}
	}
}

// upstream returns the URL of the upstream. The protocol allows it to have no /@latest.
func (p *randomProject) upstream(withoutLatest bool) (url string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if withoutLatest && strings.HasSuffix(r.URL.Path, "/@latest") {
			http.NotFound(w, r)
			return
		}
		p.Upstream.ServeHTTP(w, r)
	}))
	p.T.Cleanup(s.Close)
	return s.URL
}

func failingUpstream(t *testing.T) (url string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// randomProject is a checkout whose dependencies are the libraries ex.test/l0, ex.test/l1 and so on.
type randomProject struct {
	airGap
	rand  *rand.Rand
	cache string // GOCACHE
}

const randomLibraries, randomVersions = 14, 4

func (p *randomProject) pick(choices ...string) string { return choices[p.rand.IntN(len(choices))] }

func (p *randomProject) version() string { return fmt.Sprintf("v1.%d.0", p.rand.IntN(randomVersions)) }

// dependencies returns require directives for up to n libraries, starting at first, and imports of
// some of them.
func (p *randomProject) dependencies(first, n int) (require, imports string) {
	choices := p.rand.Perm(randomLibraries - first)
	for i, choice := range choices[:min(n, len(choices))] {
		require += fmt.Sprintf("require ex.test/l%d %s\n", first+choice, p.version())
		if i != 1 {
			imports += fmt.Sprintf("import _ \"ex.test/l%d\"\n", first+choice)
		}
	}
	return require, imports
}

// publish adds libraries, tools and toolchains to the upstream.
func (p *randomProject) publish() {
	const files = "%s@%s\n-- go.mod --\nmodule %[1]s\ngo %[3]s\n%s-- a.go --\npackage a\n%s" +
		"-- cmd/x/x.go --\npackage main\nimport _ %[1]q\nfunc main() {}\n"
	for i := range randomLibraries {
		for v := range randomVersions {
			require, imports := p.dependencies(i+1, 2)
			goLine := p.pick("1.16", "1.17", "1.20", "1.21")
			if goLine != "1.16" {
				imports = "" // a pruned go.mod would have to list the indirect imports too
			}
			p.Add(fmt.Sprintf(files, fmt.Sprint("ex.test/l", i), fmt.Sprintf("v1.%d.0", v), goLine, require, imports))
		}
	}

	require, imports := p.dependencies(0, 2)
	p.Add(fmt.Sprintf(files, "ex.test/tool", "v1.0.0", "1.16", require, imports))
	p.Add(fmt.Sprintf(files, "ex.test/future", "v1.0.0", p.pick("1.91", "1.91.2", "1.92rc1"), "", ""))

	for _, release := range []string{"1.9rc2", "1.24.0", "1.90.0", "1.90.1", "1.91.9", "1.91.10", "1.92rc1"} {
		mv := toolchain.Toolchain{Release: "go" + release, Platform: runtime.GOOS + "-" + runtime.GOARCH}.Module()
		p.publishToolchain(mv)
	}
}

// publishToolchain adds a toolchain whose go command does nothing.
func (p *randomProject) publishToolchain(mv module.Version) {
	files := map[string]string{"bin/go": "#!/bin/sh\n", "bin/gofmt": "", "lib/x": "", "pkg/tool/x": ""}
	p.Upstream.AddZip(mv, mirrortest.Zip(mv, files), []byte("module "+mv.Path+"\n"), nil)
	zip, mod := p.Upstream.Sums(mv)
	p.DB.Add(mv, zip, mod)
}

// create writes the checkout. It returns the arguments for warm or export, and the go commands that
// must work afterwards.
func (p *randomProject) create(isWorkspace bool) (args, commands []string) {
	p.createModule("src/a", 3, "go 1.24.0\ntool ex.test/l0/cmd/x")
	p.createModule("src/b", 5, p.pick("go 1.16", "go 1.21"))
	p.createModule("listed", 7, "go 1.21")
	commands = []string{"src/a mod download", "src/a tool x", "src/b mod download", "src/b build", "src/b test -n",
		"src/b list -m all", "listed mod download all", "new version", "tools build -n -modfile=x.mod tool",
		". install -n ex.test/tool/cmd/x@v1.0.0", ". install ex.test/future/cmd/x@v1.0.0"}

	checkout := "src"
	if isWorkspace {
		require, _ := p.dependencies(0, 2)
		p.write("outside/go.mod", "module corp.test/outside\ngo 1.21\n"+require)
		p.write("src/c/go.mod", "module corp.test/c\ngo 1.21\nrequire corp.test/outside v0.1.0\n")
		p.write("src/go.work", "go 1.24.0\ngodebug panicnil=1\nuse (\n./a\n./b\n./c\n../outside\n)\n"+
			"replace corp.test/outside v0.1.0 => ../outside\n"+p.replacement(3)+p.replacement(9))
		checkout = p.pick("src", "src", "src/go.work", "src/b")
	}

	if checkout != "src/go.work" { // tidy also needs what only the module's go.sum names
		commands = append(commands, "src/b mod tidy -diff")
	}

	p.write("new/go.mod", "module new\n"+p.pick("go 1.90", "go 1.90.1", "go 1.21\ntoolchain go1.90.1")+"\n")
	p.write("tools/go.mod", "module tools\n")
	p.write("tools/x.mod", "module tools\ngo 1.24.0\ntool ex.test/l1/cmd/x\nrequire ex.test/l1 "+p.version()+"\n")
	p.prepare("tools mod tidy -modfile=x.mod")

	p.write("list", p.prepare("listed "+p.pick("list -m all", "list -m -u all", "mod graph")))
	return []string{p.file(checkout), p.file("new"), p.file("tools"), p.file("list"),
		"ex.test/tool/cmd/x@v1.0.0", "ex.test/future/cmd/x@v1.0.0"}, commands
}

// createModule writes a tidy module. Below src, it also replaces the given library, excludes a
// version, and depends on a directory outside the checkout.
func (p *randomProject) createModule(dir string, replaced int, directives string) {
	name := filepath.Base(dir)
	require, imports := p.dependencies(0, 3)
	if name != dir {
		localRequire, localImports := p.dependencies(0, 2)
		p.write("local/"+name+"/go.mod", "module local.test/"+name+"\ngo 1.16\n"+localRequire)
		p.write("local/"+name+"/a.go", "package a\n"+localImports)

		imports += fmt.Sprintf("import _ \"local.test/%s\"\n", name)
		require += fmt.Sprintf("replace local.test/%s => ../../local/%[1]s\n", name) + p.replacement(replaced)
		require += "exclude ex.test/l12 v1.1.0\n"
	}

	p.write(dir+"/go.mod", "module corp.test/"+name+"\n"+directives+"\n"+require)
	p.write(dir+"/a.go", "package a\n"+imports)
	p.write(dir+"/a_test.go", "package a\nimport _ \"ex.test/l10\"\n")
	p.prepare(dir + " mod tidy")
}

func (p *randomProject) replacement(library int) string {
	old := p.pick("", p.version())
	return fmt.Sprintf("replace ex.test/l%d %s => ex.test/l%[1]d %[3]s\n", library, old, p.version())
}

func (p *randomProject) write(name, text string) {
	if err := os.MkdirAll(filepath.Dir(p.file(name)), 0o700); err != nil {
		p.T.Fatal(err)
	}
	p.Write(name, text)
}

// prepare runs a go command with the upstream, and returns its output.
func (p *randomProject) prepare(command string) string {
	out, _, err := p.goCommand(p.Upstream.URL(), "online", command)
	if err != nil {
		p.T.Fatal(err)
	}
	return out
}

// goCommand runs "go -C" with the words of command, and with the module cache of a client.
func (p *randomProject) goCommand(proxy, client, command string) (stdout, log string, err error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(p.T.Context(), "go", strings.Fields("-C "+command)...)
	cmd.Dir, cmd.Stderr = p.Dir, &stderr
	cmd.Env = append(p.Site.Env(), "GOPROXY="+proxy, "GOSUMDB="+p.DB.Key(), "GOPATH="+p.file(client), "GOENV=off",
		"GOCACHE="+p.cache, "GOFLAGS=-modcacherw -trimpath", "GOTOOLCHAIN=auto", "CGO_ENABLED=0")
	// A toolchain is read-only despite -modcacherw. If this fails, TempDir's cleanup reports it.
	p.T.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", p.file(client+"/pkg/mod/golang.org")).Run() })

	out, err := cmd.Output()
	if err != nil {
		return "", "", fmt.Errorf("go -C %s: %v\n%.2000s", command, err, &stderr)
	}
	return string(out), stderr.String(), nil
}
