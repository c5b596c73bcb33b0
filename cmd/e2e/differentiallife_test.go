//go:build long

package e2e

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/semver"
)

// moduleLife is the random life of a nested module, whose directory begins as a package of its parent.
type moduleLife struct {
	*gitWorld
	repo      *randomRepo
	dir, path string
	major     string
}

func (g *gitWorld) newLife() *moduleLife {
	r, major := g.repos[1+g.IntN(2)], g.pick("", "", "/v2") // go.mod files require the tags of the first
	return &moduleLife{gitWorld: g, repo: r, dir: "pkg" + major, path: r.root + "/pkg" + major, major: major}
}

// next changes the repository. It returns the branch on which the module has just appeared, if any, and
// whether a branch or tag was deleted.
func (l *moduleLife) next() (branch string, hasDeleted bool) {
	r := l.repo
	splitOff := func(r *randomRepo, files map[string]string) { l.putModule(r, files, l.dir, l.major) }
	isSplit := r.branches["main"][l.dir+"/go.mod"] != ""

	switch {
	case len(r.tags[l.path]) > 0 && l.oneIn(3):
		l.deleteTags("pkg", l.path)
		return "", true
	case r.branches[pullRequest] != nil && l.oneIn(3):
		l.note("%s: delete the branch %s", r.dir, pullRequest)
		l.host.Git(r.dir, nil, "update-ref", "-d", "refs/heads/"+pullRequest)
		delete(r.branches, pullRequest)
		return "", true
	case isSplit:
		if len(r.tags[l.path]) > 0 && !l.oneIn(3) {
			l.retractAll()
		}
		l.commit(r, 1, "main", l.mergeBack)
		return "", false
	case slices.Contains(r.modules, l.path) && len(r.tags[r.root]) > 0 && l.oneIn(4):
		l.deleteTags("", r.root)
		return "", true
	}

	branch = l.pick("main", pullRequest)
	l.commit(r, 1, branch, splitOff)
	return branch, false
}

func (l *moduleLife) mergeBack(_ *randomRepo, files map[string]string) {
	l.note("\tno %s/go.mod", l.dir)
	delete(files, l.dir+"/go.mod")
}

// retractAll releases a last version, which retracts all.
func (l *moduleLife) retractAll() {
	r, lowest, last := l.repo, "v0.0.0", fmt.Sprintf("v1.9.%d", len(l.repo.commits))
	if l.major != "" {
		lowest, last = "v2.0.0-0", "v2"+last[2:]
	}

	l.commit(r, 1, "main", func(_ *randomRepo, files map[string]string) {
		l.note("\ttag pkg/%s, which retracts all", last)
		files[l.dir+"/go.mod"] += fmt.Sprintf("retract [%s, %s]\n", lowest, last)
	})
	l.host.Git(r.dir, nil, "tag", "pkg/"+last, "main")
	r.tags[l.path] = append(r.tags[l.path], last)
}

// deleteTags deletes the highest tag of a module, or all of them.
func (l *moduleLife) deleteTags(prefix, modulePath string) {
	r := l.repo
	tags := r.tags[modulePath]
	semver.Sort(tags)
	kept := (len(tags) - 1) * l.IntN(2)

	for _, v := range tags[kept:] {
		l.note("%s: delete the tag %s", r.dir, path.Join(prefix, v))
		l.host.Git(r.dir, nil, "update-ref", "-d", "refs/tags/"+path.Join(prefix, v))
	}
	r.deleted[modulePath] = append(r.deleted[modulePath], tags[kept:]...)
	r.tags[modulePath] = tags[:kept]
}

// onMain describes a module path on the default branch.
func (r *randomRepo) onMain(modulePath string) (isModule, isPackage bool) {
	files := r.branches["main"]
	dir := strings.TrimPrefix(modulePath+"/", r.root+"/")
	declares := func(dir string) bool { return strings.HasPrefix(files[dir+"go.mod"], "module "+modulePath+"\n") }
	inDir, aboveMajor := declares(dir), strings.HasSuffix(dir, "v2/") && declares(strings.TrimSuffix(dir, "v2/"))

	hasGoMod := files[dir+"go.mod"] != ""
	isModule = inDir != aboveMajor || dir == "" && !hasGoMod
	return isModule, !isModule && !hasGoMod && files[dir+"a.go"] != ""
}
