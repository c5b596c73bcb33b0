package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

// publicModules is the number of public modules in a project. They form a tree of depth 3.
const publicModules = 20

// reuseAfter is the number of projects after which a git repository is reused with a new tag. Nodes
// cache a repository's tags for 5 seconds, and would miss a new tag during that time. This many
// builds take long enough for the cache to expire.
const reuseAfter = 25

// Project is a Go program whose dependencies are downloaded through a [SpoiledSite]. It is safe for
// concurrent use.
type Project struct {
	Root module.Version // the public module that requires all other public ones

	ctx   context.Context
	dir   string // parent of the commands' temporary directories
	env   []string
	files map[string]string
}

// NewProject publishes versions that the mirror has never seen, and returns a project that requires
// them. If private modules are enabled, the project also requires two git repositories. One is
// always new. The other is reused, with a new tag, every [reuseAfter] projects.
func (s *SpoiledSite) NewProject() *Project {
	s.T.Helper()
	s.projects++
	version := fmt.Sprintf("v1.%d.0", s.projects)
	p := &Project{Root: s.addTree(0, version), ctx: s.T.Context(), dir: s.Dir}
	require := []module.Version{p.Root}
	proxy := s.entryNodes[s.projects%len(s.entryNodes)].Listen
	sumDBKey := s.DB.Key()

	if s.config.Private {
		newRepo := fmt.Sprint("team/once", s.projects)
		reusedRepo := fmt.Sprint("team/again", s.projects%reuseAfter)
		require = append(require, AddTag(s.git, newRepo, version), AddTag(s.git, reusedRepo, version))

		// With an edge, give each project a new token. The edge must then check the token with its
		// centre, which exposes that request to faults too.
		if s.token == "" || s.config.Edge {
			s.token = s.addToken(fmt.Sprint("job", s.projects))
		}
		proxy = "any:" + s.token + "@" + proxy
		sumDBKey = s.Key.Verifier
	}

	p.files = sourceFiles("app", require)
	p.env = slices.Concat(s.Env(), s.Client, []string{"GOPROXY=https://" + proxy, "GOSUMDB=" + sumDBKey,
		"GOFLAGS=-modcacherw -mod=mod", "GOENV=off", "GOTOOLCHAIN=local"})
	return p
}

// addTree publishes a version of public module number i, and of all its dependencies. Module i
// requires modules 4i+1 to 4i+4, if they exist.
func (s *SpoiledSite) addTree(i int, version string) module.Version {
	var require []module.Version
	for child := 4*i + 1; child <= 4*i+4 && child < publicModules; child++ {
		require = append(require, s.addTree(child, version))
	}

	m := module.Version{Path: fmt.Sprint("example.com/lib", i), Version: version}
	files := sourceFiles(m.Path, require)
	data := make([]byte, s.random.IntN(64<<10))
	for i := range data {
		data[i] = byte(s.random.Uint32())
	}
	files["data.bin"] = string(data)

	s.Upstream.AddZip(m, mirrortest.Zip(m, files), []byte(files["go.mod"]), nil)
	zip, mod := s.Upstream.Sums(m)
	s.DB.Add(m, zip, mod)
	s.DB.Grow(s.random.IntN(40)) // add filler, to spread the records over several tiles
	return m
}

// AddTag tags a new commit in a repository on the git host, creating the repository if necessary.
func AddTag(git *gittest.Host, repo, version string) module.Version {
	m := module.Version{Path: GitHost + "/" + repo, Version: version}
	if _, err := os.Stat(filepath.Join(git.Dir, repo)); err != nil {
		git.Create(repo, gittest.Commit{Files: sourceFiles(m.Path, nil), Tags: []string{version}})
		return m
	}

	// This input for git fast-import commits a VERSION file to main, and tags the commit.
	const stream = "commit refs/heads/main\nmark :1\ncommitter a <a@example.com> %d +0000\n" +
		"data 0\nfrom refs/heads/main^0\n" +
		"M 644 inline VERSION\ndata %d\n%s\nreset refs/tags/%[3]s\nfrom :1\n"
	const commitTime = 1_700_000_001
	input := fmt.Sprintf(stream, commitTime, len(version), version)
	git.Git(repo, strings.NewReader(input), "fast-import", "--quiet")
	return m
}

// sourceFiles returns the files of a module that imports each module that it requires.
func sourceFiles(path string, require []module.Version) map[string]string {
	// Go 1.16 has no module graph pruning, so the go command reads every go.mod.
	mod := "module " + path + "\n\ngo 1.16\n"
	code := "package lib\n"
	for _, m := range require {
		mod += "require " + m.Path + " " + m.Version + "\n"
		code += "import _ \"" + m.Path + "\"\n"
	}
	return map[string]string{"go.mod": mod, "lib.go": code}
}

// Build downloads and verifies all modules of the project. See [Project.Go].
func (p *Project) Build() (time.Duration, error) { return p.Go("mod", "download", "all") }

// Go runs the go command in a new copy of the project, with an empty module cache and no go.sum.
// It returns how long the command took.
func (p *Project) Go(args ...string) (took time.Duration, err error) {
	dir, err := os.MkdirTemp(p.dir, "client-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	for name, text := range p.files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return 0, err
		}
	}

	ctx, cancel := context.WithTimeout(p.ctx, 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	// The caches live inside the project. Their names start with "_" so that the go command does
	// not search them for packages.
	cmd.Env = slices.Concat(p.env, []string{
		"GOPATH=" + filepath.Join(dir, "_gopath"),
		"GOCACHE=" + filepath.Join(dir, "_cache"),
	})

	begin := time.Now()
	out, err := cmd.CombinedOutput()
	took = time.Since(begin)
	if err != nil {
		return took, fmt.Errorf("go %s for %s: %w after %v\n%s",
			strings.Join(args, " "), p.Root, err, took.Round(time.Millisecond), Tail(string(out), 2000))
	}
	return took, nil
}
