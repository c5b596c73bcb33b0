//go:build slow

package week

import (
	"cmp"
	"fmt"
	"net/http/httptest"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

const (
	databasePath = "/sumdb/" + harness.DatabaseName
	commandName  = "tool" // each module has this command, in cmd
	lfsFile      = "data.bin"
	licenceFile  = "LICENSE" // a repository has it only at its root, so nested modules inherit it
)

// sources are the upstream with its checksum database, and the git host.
type sources struct {
	*harness.Site
	git      *gittest.Host
	proxyURL string
	faults   *faults

	releases map[module.Version]release
	commits  int
	lastPush string // the hash of the last commit without a tag
}

// release is a module version as its users should get it.
type release struct {
	files    map[string]string
	requires []module.Version
}

func newSources(site *harness.Site) *sources {
	s := &sources{Site: site, git: gittest.New(site.T), faults: new(faults), releases: map[module.Version]release{}}

	s.DB.Grow(1) // a real database is never empty

	proxy := httptest.NewServer(s.faults.beforeProxy(s.Upstream))
	s.T.Cleanup(proxy.Close)
	s.proxyURL = proxy.URL

	s.routeGitHost()
	return s
}

func parseVersion(text string) module.Version {
	path, version, _ := strings.Cut(text, "@")
	return module.Version{Path: path, Version: version}
}

// packageFiles returns a go.mod and a package that imports the modules. The go.mod requires those
// that have a version.
func packageFiles(path string, imports []module.Version) map[string]string {
	// With Go 1.16, a go.mod need not list its indirect dependencies.
	mod, code := "module "+path+"\n\ngo 1.16\n", "package p\n"
	for _, m := range imports {
		code += fmt.Sprintf("import _ %q\n", m.Path)
		if m.Version != "" {
			mod += "require " + m.Path + " " + m.Version + "\n"
		}
	}
	return map[string]string{"go.mod": mod, "p.go": code}
}

// release publishes a public version, or pushes a tag. A tag that exists is moved.
func (s *sources) release(path, version string, words []string) {
	m, options := module.Version{Path: path, Version: version}, parseOptions(words)
	if semver.Build(version) == "+incompatible" {
		options["no-go.mod"] = ""
	}
	r := s.newRelease(path, options)
	s.releases[m] = r

	if strings.HasPrefix(path, publicPrefix) {
		s.publish(m, r.files, options["branch"])
		return
	}
	if options["lfs"] == "pushed" {
		s.pushLFS(path, version)
	}
	s.commit(path, defaultBranch, tagOf(path, version), r.files)
}

// push pushes a commit without a tag.
func (s *sources) push(path, branch string, words []string) {
	options := parseOptions(words)
	options["note"] = fmt.Sprint("commit ", s.commits)
	s.commit(path, branch, "", s.newRelease(path, options).files)
	s.lastPush = s.git.Git(repositoryOf(path), nil, "rev-parse", branch)
}

func parseOptions(words []string) map[string]string {
	options := map[string]string{}
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		options[key] = value
	}
	return options
}

func (s *sources) newRelease(path string, options map[string]string) (r release) {
	if required := options["require"]; required != "" {
		r.requires = append(r.requires, parseVersion(required))
	}
	r.files = packageFiles(path, r.requires)
	r.files["cmd/"+commandName+"/main.go"] = "package main\n\nfunc main() {}\n"
	r.files[licenceFile] = "All rights reserved.\n"

	s.commits++
	for key, value := range options {
		switch key {
		case "require", "branch":
		case "retract":
			r.files["go.mod"] += "retract " + value + "\n"
		case "no-go.mod":
			delete(r.files, "go.mod")
		case "note":
			r.files["p.go"] += "// " + value + "\n"
		case "lfs":
			r.files[".gitattributes"] = lfsFile + " filter=lfs\n"
			r.files[lfsFile] = fmt.Sprint("the data of commit ", s.commits)
		case "lfs-server":
			r.files[".lfsconfig"] = "[lfs]\n\turl = " + value + "\n"
		default:
			s.T.Fatalf("unknown option %q", key)
		}
	}
	return r
}

// goModOf returns a version's go.mod. If its files have none, the go command makes one up.
func goModOf(path string, files map[string]string) []byte {
	return []byte(cmp.Or(files["go.mod"], "module "+path+"\n"))
}

// publish adds a version to the upstream and its checksum database. It becomes the head of branch, if
// that is not empty.
func (s *sources) publish(m module.Version, files map[string]string, branch string) {
	s.Upstream.AddZip(m, mirrortest.Zip(m, files), goModOf(m.Path, files), nil)
	zipSum, modSum := s.Upstream.Sums(m)
	s.DB.Add(m, zipSum, modSum)

	if branch != "" {
		s.Upstream.Alias(m.Path, branch, m.Version)
	}
	if commit, err := module.PseudoVersionRev(m.Version); err == nil {
		s.Upstream.Alias(m.Path, commit, m.Version)
	}
}

func (s *sources) pushLFS(path, version string) {
	s.git.LFS.Add(s.releases[module.Version{Path: path, Version: version}].files[lfsFile])
}

// projectFiles returns a project that imports the modules. Its go.sum covers the required versions.
func (s *sources) projectFiles(modules []string) map[string]string {
	var imports []module.Version
	for _, m := range modules {
		imports = append(imports, parseVersion(m))
	}

	files := packageFiles("app", imports)
	files["go.sum"] = s.goSum(imports)
	return files
}

func (s *sources) goSum(versions []module.Version) (sum string) {
	for _, m := range versions {
		if r, ok := s.releases[m]; ok {
			sum += fmt.Sprintln(m.Path, m.Version, mirrortest.ZipSum(mirrortest.Zip(m, r.files)))
			sum += fmt.Sprintln(m.Path, m.Version+"/go.mod", mirrortest.ModSum(goModOf(m.Path, r.files)))
			sum += s.goSum(r.requires)
		}
	}
	return sum
}
