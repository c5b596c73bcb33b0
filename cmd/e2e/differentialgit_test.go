//go:build long

package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"modmirror/mirror/upstream/git/gittest"
)

// gitWorld makes random repositories, pushes and go commands for TestSameAsDirect.
type gitWorld struct {
	*rand.Rand
	host  *gittest.Host
	repos []*randomRepo
	clock int
	inUse *randomRepo     // of the last command
	used  string          // its module
	story strings.Builder // the history, printed on a failure
}

// randomRepo is a repository of a gitWorld.
type randomRepo struct {
	dir, root string
	branches  map[string]map[string]string // files by name; a symbolic link has a text that begins with "->"
	modules   []string                     // paths that are a module in some commit
	tags      map[string][]string          // versions by module path, also odd ones
	deleted   map[string][]string          // the same for deleted tags
	taken     map[string]bool              // names of tags
	commits   []string                     // those that stay on a branch
}

// pullRequest is the branch that may be deleted.
const pullRequest = "split"

func newGitWorld(h *gittest.Host, host, dir string, random *rand.Rand) *gitWorld {
	g := &gitWorld{Rand: random, host: h, clock: 1_700_000_000}
	for _, name := range []string{"base", "lib", "lib/tools"} { // lib has a module in tools/, which the repository hides
		r := &randomRepo{dir: dir + "/" + name, root: host + "/" + dir + "/" + name, tags: map[string][]string{}, taken: map[string]bool{}}
		files := map[string]string{"a.go": "package a\n", "pkg/a.go": "package a\n", "pkg/v2/a.go": "package a\n"}
		r.branches, r.modules, r.deleted = map[string]map[string]string{"main": files}, []string{r.root}, map[string][]string{}
		h.Git("", nil, "init", "--quiet", "--bare", "--template=", "--initial-branch=main", r.dir)
		g.repos = append(g.repos, r)
		if !g.oneIn(4) {
			g.putModule(r, r.branches["main"], "", "")
		}
		g.commit(r, 4+g.IntN(7), "", g.change)
	}
	return g
}

func (g *gitWorld) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g *gitWorld) pick(from ...string) string { return from[g.IntN(len(from))] }

func (g *gitWorld) note(format string, args ...any) { fmt.Fprintf(&g.story, format+"\n", args...) }

// push adds commits to a repository, and returns the repository's module path.
func (g *gitWorld) push() string {
	r := g.repos[g.IntN(len(g.repos))]
	if g.inUse != nil && g.oneIn(2) {
		r = g.inUse
	}
	g.commit(r, 1+g.IntN(2), "", g.change)
	return r.root
}

// commit adds n commits to a branch, or to random ones, with git fast-import.
func (g *gitWorld) commit(r *randomRepo, n int, to string, change func(*randomRepo, map[string]string)) {
	var stream strings.Builder
	tips := map[string]string{}
	if len(r.commits) > 0 {
		for branch := range r.branches {
			tips[branch] = "refs/heads/" + branch + "^0"
		}
	}
	for i := 1; i <= n; i++ {
		branch := cmp.Or(to, "main")
		if to == "" && tips[branch] != "" && g.oneIn(4) {
			branch = g.pick("dev", "v1")
		}
		if r.branches[branch] == nil {
			r.branches[branch], tips[branch] = maps.Clone(r.branches["main"]), tips["main"]
		}
		g.clock += g.IntN(5000) - 500 // dates can be out of order
		who := fmt.Sprintf("a <a@example.com> %d %s\n", g.clock, g.pick("+0000", "-0730"))
		fmt.Fprintf(&stream, "commit refs/heads/%s\nmark :%d\ncommitter %sdata 0\n", branch, i, who)
		if tips[branch] != "" {
			fmt.Fprintf(&stream, "from %s\n", tips[branch])
		}
		if branch == "main" && tips["dev"] != "" && g.oneIn(3) {
			fmt.Fprintf(&stream, "merge %s\n", tips["dev"])
		}
		tips[branch] = fmt.Sprint(":", i)
		files := r.branches[branch]
		g.note("%s, commit %d on %s:", r.dir, len(r.commits)+i, branch)
		change(r, files)
		stream.WriteString("deleteall\n")
		for _, name := range slices.Sorted(maps.Keys(files)) {
			mode, text := "644", files[name]
			if target, ok := strings.CutPrefix(text, "->"); ok {
				mode, text = "120000", target
			}
			fmt.Fprintf(&stream, "M %s inline %s\ndata %d\n%s\n", mode, name, len(text), text)
		}
		for _, tag := range g.newTags(r, files) {
			if g.note("\ttag %s", tag); g.oneIn(3) {
				fmt.Fprintf(&stream, "tag %s\nfrom :%d\ntagger %sdata 0\n", tag, i, who)
			} else {
				fmt.Fprintf(&stream, "reset refs/tags/%s\nfrom :%d\n\n", tag, i)
			}
		}
		fmt.Fprintf(&stream, "get-mark :%d\n", i)
	}

	hashes := g.host.Git(r.dir, strings.NewReader(stream.String()), "fast-import", "--quiet")
	if to != pullRequest {
		r.commits = append(r.commits, strings.Fields(hashes)...)
	}
}

// oddFiles are left out of zips, change their content, or are easy to get wrong.
var oddFiles = [][2]string{{"LICENSE", "free"}, {"sub/LICENSE", "mine"}, {"link.txt", "->a.go"}, {"vendor/x/x.go", "package x\n"},
	{"vendor/modules.txt", ""}, {"pkg/vendor/y.txt", "y"}, {"dos.txt", "a\r\nb\r\n"}, {"docs/größe 1.txt", "x"}, {".hg_archival.txt", "x"},
	{".gitattributes", "*.txt text eol=crlf\npkg export-ignore\n*.go export-subst\n"}, {"testdata/go.mod", ""}}

// change changes the files of a branch.
func (g *gitWorld) change(r *randomRepo, files map[string]string) {
	files["n.txt"] = fmt.Sprintln(g.clock)
	delete(files, "bad/08:15.log")
	delete(files, "bad/A.txt")
	switch g.IntN(12) {
	case 0, 1:
		g.putModule(r, files, g.pick("sub", "tools"), "")
	case 2:
		g.putModule(r, files, g.pick("", "v2", "sub", "sub/v2"), "/v2")
	case 3, 4, 5:
		g.putModule(r, files, "", "")
	case 6:
		g.note("\tfiles that no zip can have")
		files["bad/a.txt"], files[g.pick("bad/08:15.log", "bad/A.txt")] = "", ""
	case 7:
		g.note("\tno sub/go.mod")
		delete(files, "sub/go.mod")
	default:
		f := oddFiles[g.IntN(len(oddFiles))]
		g.note("\t%s", f[0])
		files[f[0]] = f[1]
	}
}

// putModule writes a go.mod, perhaps with a retraction and a requirement.
func (g *gitWorld) putModule(r *randomRepo, files map[string]string, dir, major string) {
	modulePath := strings.TrimSuffix(path.Join(r.root, dir), "/v2") + major
	text, code := "module "+modulePath+"\n\ngo "+g.pick("1.16", "1.16", "1.21", "1.24")+"\n", "package a\n"
	if tags := r.tags[modulePath]; len(tags) > 0 && g.oneIn(2) {
		text += "retract " + g.pick(g.pick(tags...), "[v0.0.0, v1.9.0]") + "\n"
	}
	base := g.repos[0]
	if v := g.pick(append(base.tags[base.root], "")...); r != base && isPlainVersion(v) {
		text, code = text+"require "+base.root+" "+v+"\n", code+"import _ \""+base.root+"\"\n"
	}
	g.note("\t%s: %q", path.Join(dir, "go.mod"), text)
	files[path.Join(dir, "go.mod")], files[path.Join(dir, "a.go")], files[path.Join(dir, "pkg/a.go")] = text, code, "package a\n"
	r.modules = append(r.modules, modulePath)
}

func isPlainVersion(v string) bool { return len(v) == len("v1.0.0") && v < "v2" && v[0] == 'v' }

// newTags returns tags for a commit. Most of them fit its modules.
func (g *gitWorld) newTags(r *randomRepo, files map[string]string) (tags []string) {
	for _, dir := range []string{"", "v2", "sub", "sub/v2", "tools", "pkg", "pkg/v2"} {
		gomod, ok := files[path.Join(dir, "go.mod")]
		if !ok && dir != "" || g.oneIn(2) {
			continue
		}
		prefix, major := strings.TrimSuffix(strings.TrimSuffix(dir, "v2"), "/"), g.pick("0", "1", "1")
		modulePath := path.Join(r.root, prefix)
		if strings.Contains(gomod, "/v2\n") {
			modulePath, major = modulePath+"/v2", "2"
		} else if !ok && g.oneIn(2) || g.oneIn(10) {
			major = g.pick("2", "3")
		}
		v := fmt.Sprintf("v%s.%d%s", major, g.IntN(4), g.pick(".0", ".0", ".0", ".1", ".1", ".2", ".0-rc.1", ".0-RC", ".3+meta", "", ".01"))
		if tag := path.Join(prefix, v); !r.taken[tag] {
			r.taken[tag], r.tags[modulePath], tags = true, append(r.tags[modulePath], v), append(tags, tag)
		}
	}
	return tags
}

// command returns the arguments of a go command, and a package for the program to import.
func (g *gitWorld) command() (args []string, imports string) {
	r := g.repos[g.IntN(len(g.repos))]
	modulePath := g.pick(r.modules...)
	isNew := g.inUse == nil || g.oneIn(2)
	if !isNew {
		r, modulePath = g.inUse, g.used
	}
	g.inUse, g.used = r, modulePath
	return g.commandFor(r, modulePath, isNew)
}

// commandFor is like command, for a module that the program has just begun to use, or uses already.
func (g *gitWorld) commandFor(r *randomRepo, modulePath string, isNew bool) (args []string, imports string) {
	commit, tag := g.pick(r.commits...), g.pick(append(r.tags[modulePath], "v1.0.0")...)
	at := "@" + g.pick(tag, tag, tag, commit, commit[:12], commit[:8], "main", "HEAD", g.pick("dev", "v1"), "latest", "latest", "<v1.2.0")
	imports = modulePath + g.pick("", "/pkg")
	if isNew {
		return strings.Fields(g.pick("get "+imports+at, "get "+imports+at, "get "+modulePath+at, "get "+imports, "mod tidy")), imports
	}
	return strings.Fields(g.pick("get "+imports+at, "get -u "+modulePath,
		"get -u "+imports, "get -u=patch "+imports, "mod tidy", "mod download "+modulePath+at,
		"list -m -versions "+g.pick("", "-retracted ")+modulePath, "list -m "+modulePath+at, "list -mod=mod -m -u all")), imports
}
