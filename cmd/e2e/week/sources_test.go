//go:build slow

package week

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

const (
	databasePath = "/sumdb/" + harness.DatabaseName
	commandName  = "tool" // each module has this command, in cmd
	lfsFile      = "data.bin"
)

// sources are the upstream with its checksum database, and the git host.
type sources struct {
	*harness.Site
	git      *gittest.Host
	proxyURL string
	faults   *faults

	releases map[module.Version]release
	commits  int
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

	repositories, _ := s.git.Mux.Handler(httptest.NewRequest(http.MethodGet, "/", nil))
	s.git.Mux.Handle(gitHost+"/", s.faults.beforeGit(repositories))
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
func (s *sources) release(path, version string, options []string) {
	m := module.Version{Path: path, Version: version}
	option := map[string]string{}
	for _, o := range options {
		key, value, _ := strings.Cut(o, "=")
		option[key] = value
	}

	var r release
	if required := option["require"]; required != "" {
		r.requires = append(r.requires, parseVersion(required))
	}
	r.files = packageFiles(path, r.requires)
	r.files["cmd/"+commandName+"/main.go"] = "package main\n\nfunc main() {}\n"

	s.commits++
	for key, value := range option {
		switch key {
		case "require":
		case "retract":
			r.files["go.mod"] += "retract " + value + "\n"
		case "lfs":
			r.files[".gitattributes"] = lfsFile + " filter=lfs\n"
			r.files[lfsFile] = fmt.Sprint("the data of commit ", s.commits)
		case "lfs-server":
			r.files[".lfsconfig"] = "[lfs]\n\turl = " + value + "\n"
		default:
			s.T.Fatalf("unknown option %q", key)
		}
	}
	s.releases[m] = r

	if strings.HasPrefix(path, privatePrefix) {
		if option["lfs"] == "pushed" {
			s.pushLFS(path, version)
		}
		s.pushTag(m, r.files)
		return
	}
	s.Upstream.AddZip(m, mirrortest.Zip(m, r.files), []byte(r.files["go.mod"]), nil)
	zipSum, modSum := s.Upstream.Sums(m)
	s.DB.Add(m, zipSum, modSum)
}

func repositoryOf(path string) string { return strings.TrimPrefix(path, gitHost+"/") + ".git" }

func (s *sources) pushTag(m module.Version, files map[string]string) {
	repo, parent := repositoryOf(m.Path), "from refs/heads/main^0\n"
	if _, err := os.Stat(filepath.Join(s.git.Dir, repo)); err != nil {
		s.git.Git("", nil, "init", "--quiet", "--bare", "--template=", "--initial-branch=main", repo)
		parent = ""
	}

	const head = "commit refs/heads/main\nmark :1\ncommitter a <a@example.com> %d +0000\ndata 0\n%sdeleteall\n"
	stream := fmt.Sprintf(head, 1_700_000_000+s.commits, parent)
	for name, text := range files {
		if name == lfsFile {
			text = gittest.Pointer(text)
		}
		stream += fmt.Sprintf("M 644 inline %s\ndata %d\n%s\n", name, len(text), text)
	}
	stream += "reset refs/tags/" + m.Version + "\nfrom :1\n"
	s.git.Git(repo, strings.NewReader(stream), "fast-import", "--quiet", "--force")
}

func (s *sources) pushLFS(path, version string) {
	s.git.LFS.Add(s.releases[module.Version{Path: path, Version: version}].files[lfsFile])
}

// deleteTags deletes tags of a private module.
func (s *sources) deleteTags(path string, versions []string) {
	s.git.Git(repositoryOf(path), nil, append([]string{"tag", "--delete"}, versions...)...)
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
			sum += fmt.Sprintln(m.Path, m.Version+"/go.mod", mirrortest.ModSum([]byte(r.files["go.mod"])))
			sum += s.goSum(r.requires)
		}
	}
	return sum
}
