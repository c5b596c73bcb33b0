package git

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// Most hosts ignore capitals and ".git" in the name of a repository. A zip has the module path in
// its file names, so each spelling would be another permanent version. The go.mod decides:
//
//	go.mod says            request            answer
//	host/acme/app          host/acme/App      404, which names the right spelling
//	host/acme/app          host/acme/app.git  served, unless the go command refuses it on this host
//	another path, or none  host/acme/Fork     served in lower case and in two other spellings
//
// The suffix stays, because `replace M => M.git` is how people reach subgroups of GitLab.

const gitSuffix = ".git"

// noSuffix are the hosts on which the go command refuses ".git".
var noSuffix = []string{"github.com", "bitbucket.org", "hub.jazz.net"}

// maxSpellings is the number of spellings with capitals that a repository can have if its go.mod
// does not decide. It is not 1, so that one typo does not lock out the right spelling.
const maxSpellings = 2

// declaredRoot returns the root of m as a go.mod spells it. It is "" for the go.mod of a fork.
func (m *mod) declaredRoot(declared string) string {
	elems := strings.Split(declared, "/")
	root := strings.Join(elems[:min(len(elems), strings.Count(m.root, "/")+1)], "/")
	if names.Canonical(root) != names.Canonical(m.root) {
		return ""
	}
	return root
}

// respelled returns the path of a private module with the capitals of its go.mod, if they differ.
func (m *mod) respelled(declared string) string {
	root := m.declaredRoot(declared)
	same := strings.TrimSuffix(root, gitSuffix) == strings.TrimSuffix(m.root, gitSuffix)
	if m.repo.source.public != nil || root == "" || same {
		return ""
	}
	return root + strings.TrimPrefix(m.path, m.root)
}

// checkSpelling returns an error if a version must not be made under the path of m. declared is the
// path in its go.mod. A version that is recorded keeps its spelling.
func (m *mod) checkSpelling(ctx context.Context, declared, version string) error {
	root := m.declaredRoot(declared)
	if root == m.root {
		return nil
	}

	var recorded []string
	if f := m.repo.clones.config.Recorded; f != nil {
		var err error
		recorded, err = f(ctx, m.path)
		if err != nil && !artifact.IsAbsent(err) {
			return answeredError{fmt.Errorf("%s: %w: %w", m.path, err, artifact.ErrUnavailable)}
		}
	}

	switch right := m.respelled(declared); {
	case slices.Contains(recorded, version):
		return nil
	case right != "":
		return m.invalidVersion(version, "its go.mod spells the path %s; use that spelling", right)
	case m.hasWrongSuffix():
		return m.invalidVersion(version, "invalid version control suffix in %s; leave it out", m.root)
	case root != "" || len(recorded) > 0:
		return nil
	}
	return m.claimSpelling(version)
}

// hasWrongSuffix reports whether the root ends with a ".git" that is allowed only if the go.mod
// declares it.
func (m *mod) hasWrongSuffix() bool {
	plain, has := strings.CutSuffix(m.root, gitSuffix)
	host, _, _ := strings.Cut(m.root, "/")
	if rule := m.repo.source.rule; rule.isSingle() { // each name that matches the pattern leads to the repository
		return !strings.EqualFold(m.root, rule.match) || has && !strings.HasSuffix(rule.match, gitSuffix)
	}
	return strings.HasSuffix(strings.ToLower(plain), gitSuffix) || has && slices.Contains(noSuffix, host)
}

// claimSpelling counts the root of m among the spellings of its repository. They are kept in a file
// outside the clone.
func (m *mod) claimSpelling(version string) error {
	root := strings.TrimSuffix(m.root, gitSuffix)
	if root == strings.ToLower(root) || root == m.repo.source.rule.match {
		return nil
	}

	name := filepath.Join(m.repo.clones.tags(), m.repo.source.fileName(strings.ToLower(root))+".spellings")
	m.repo.mu.Lock()
	defer m.repo.mu.Unlock()

	failed := func(err error) error {
		return answeredError{fmt.Errorf("the spellings of %s: %v: %w", m.root, err, artifact.ErrUnavailable)}
	}
	b, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return failed(err)
	}

	taken := strings.Fields(string(b))
	if slices.Contains(taken, root) {
		return nil
	}
	if len(taken) >= maxSpellings {
		return m.invalidVersion(version, "this repository is in use as %s; use one of these spellings, or lower case",
			strings.Join(taken, " and "))
	}

	if err := replaceFile(name, fmt.Appendln(b, root)); err != nil {
		return failed(err)
	}
	return nil
}
