//go:build slow

package week

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/upstream/git/gittest"
)

const defaultBranch = "main"

// optionalFiles are the files that only some releases of a module have.
var optionalFiles = []string{"go.mod", ".gitattributes", ".lfsconfig", lfsFile}

// routeGitHost puts the faults in front of the repositories, and adds the pages that GOPROXY=direct needs.
func (s *sources) routeGitHost() {
	repositories, _ := s.git.Mux.Handler(httptest.NewRequest(http.MethodGet, "/", nil))
	serve := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery != "go-get=1" {
			repositories.ServeHTTP(w, r)
			return
		}

		root, _ := splitPath(r.Host + r.URL.Path)
		fmt.Fprintf(w, `<meta name="go-import" content="%s git https://%s/%s">`, root, gitHost, repositoryOf(root))
	}

	for _, host := range []string{gitHost, vanityHost, uploadHost} {
		s.git.Mux.Handle(host+"/", s.faults.beforeGit(http.HandlerFunc(serve)))
	}
}

// splitPath returns the import path of a private module's repository, and the module's directory in it.
// For git/mono/api/v2, these are git/mono and api.
func splitPath(modulePath string) (root, dir string) {
	withoutMajor, _, _ := module.SplitPathVersion(modulePath)
	elements := strings.Split(withoutMajor, "/")

	length := 2
	if elements[0] == gitHost {
		length = 3
	}
	length = min(length, len(elements))
	return path.Join(elements[:length]...), path.Join(elements[length:]...)
}

// repositoryOf returns the repository of a private module. All of them are on the one git host.
func repositoryOf(modulePath string) string {
	root, _ := splitPath(modulePath)
	return "acme/" + path.Base(root) + ".git"
}

func tagOf(modulePath, version string) string {
	_, dir := splitPath(modulePath)
	return path.Join(dir, strings.TrimSuffix(version, "+incompatible"))
}

// commit replaces the files of a module on a branch, and tags the commit unless tag is empty. A new
// branch starts at the default branch.
func (s *sources) commit(modulePath, branch, tag string, files map[string]string) {
	const head = "commit refs/heads/%s\nmark :1\ncommitter a <a@example.com> %d +0000\ndata 0\n"
	stream := fmt.Sprintf(head, branch, 1_700_000_000+s.commits)

	repo := repositoryOf(modulePath)
	switch _, err := os.Stat(filepath.Join(s.git.Dir, repo)); {
	case err != nil:
		s.git.Git("", nil, "init", "--quiet", "--bare", "--template=", "--initial-branch="+defaultBranch, repo)
	case branch == defaultBranch || s.git.Git(repo, nil, "branch", "--list", branch) == "":
		stream += "from refs/heads/" + defaultBranch + "^0\n"
	default:
		stream += "from refs/heads/" + branch + "^0\n"
	}

	_, dir := splitPath(modulePath)
	for _, name := range optionalFiles {
		stream += "D " + path.Join(dir, name) + "\n"
	}
	for name, text := range files {
		if name == lfsFile {
			text = gittest.Pointer(text)
		}
		if name != licenceFile {
			name = path.Join(dir, name)
		}
		stream += fmt.Sprintf("M 644 inline %s\ndata %d\n%s\n", name, len(text), text)
	}

	if tag != "" {
		stream += "reset refs/tags/" + tag + "\nfrom :1\n"
	}
	s.git.Git(repo, strings.NewReader(stream), "fast-import", "--quiet", "--force")
}

// deleteTags deletes tags of a private module.
func (s *sources) deleteTags(modulePath string, versions []string) {
	args := []string{"tag", "--delete"}
	for _, version := range versions {
		args = append(args, tagOf(modulePath, version))
	}
	s.git.Git(repositoryOf(modulePath), nil, args...)
}

// move renames the repository of a module. The host redirects from the old name, and takes pushes
// under both.
func (s *sources) move(oldPath, newPath string) {
	from, to := repositoryOf(oldPath), repositoryOf(newPath)
	oldDir, newDir := filepath.Join(s.git.Dir, from), filepath.Join(s.git.Dir, to)
	if err := os.Rename(oldDir, newDir); err != nil {
		s.T.Fatal(err)
	}
	if err := os.Symlink(newDir, oldDir); err != nil {
		s.T.Fatal(err)
	}

	redirect := func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, strings.Replace(r.URL.String(), from, to, 1), http.StatusMovedPermanently)
	}
	s.git.Mux.Handle(gitHost+"/"+from+"/", s.faults.beforeGit(http.HandlerFunc(redirect)))
}

// checkOut replaces dir by a working tree with the default branch of a module's repository.
func (s *sources) checkOut(modulePath, dir string) {
	if err := os.RemoveAll(dir); err != nil {
		s.T.Fatal(err)
	}
	s.git.Git("", nil, "clone", "--quiet", "--template=", repositoryOf(modulePath), dir)
}
