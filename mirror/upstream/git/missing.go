package git

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/retry"
)

func (r *repo) noSuchRepository() error { return absent("%s: there is no such repository", r.name) }

// Over ssh, only the error text shows that a repository does not exist.
var (
	// forgeLacks matches the texts of GitHub, GitLab, Gitea, Bitbucket, Azure DevOps, CodeCommit,
	// Gerrit and gitolite.
	forgeLacks = regexp.MustCompile(`(?i)(repository|project) not found|project you were looking for could not be found|` +
		`cannot find repository|repository (\S+ )?does not exist|RepositoryDoesNotExist|TF401019|DENIED by fallthru|` +
		`not a valid repository name|invalid repo(sitory)? (name|path)`)

	// gitLacks matches the texts of git itself, which also appear if the server's disk is not
	// mounted. The second is for a path that is a file, such as REPOSITORY/config.
	gitLacks = regexp.MustCompile(`does not appear to be a git repository|invalid gitfile format`)

	// sshRefuses matches the texts of ssh and of forges for faults that only the operator can mend.
	sshRefuses = regexp.MustCompile(`(?i)permission denied|access denied|host key verification|load key|too many authentication|unable to negotiate|ssh: not found`)
)

// diagnoseSSH classifies a failure of ls-remote over ssh by its text.
func (r *repo) diagnoseSSH(failed error) error {
	e, ok := errors.AsType[*runError](failed)
	switch {
	case !ok:
		return failed
	case forgeLacks.MatchString(e.raw):
		return r.noSuchRepository()
	case gitLacks.MatchString(e.raw):
		return r.missingUnlessLost(failed)
	case sshRefuses.MatchString(e.raw):
		return failed
	}
	return retry.Mark(failed)
}

// missingUnlessLost classifies an answer that means either a missing repository or a broken host.
// If this node has read the repository before, it counts as missing only after another repository
// of the entry has answered.
func (r *repo) missingUnlessLost(failed error) error {
	_, err := os.Stat(r.tagsFile())
	hasSavedTags := err == nil

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.listedAt.IsZero() && !hasSavedTags {
		return r.noSuchRepository()
	}

	if r.lost.IsZero() {
		r.lost = time.Now()
	}
	if last := r.source.answered.Load(); last != nil && last.After(r.lost) {
		return r.noSuchRepository()
	}
	return answeredError{failed}
}

// diagnoseFile is diagnose for a directory. If the entry's directory is missing, or one on the way
// is empty, the disk may not be mounted. That is an outage.
func (r *repo) diagnoseFile(failed error) error {
	fixed, _, hasPath := strings.Cut(r.source.rule.template, pathPlaceholder)
	u, err := url.Parse(r.url)
	base, errBase := url.Parse(fixed)
	if err != nil || errBase != nil {
		return failed
	}

	repository := filepath.Clean(filepath.FromSlash(u.Path))
	top := filepath.Dir(filepath.FromSlash(base.Path)) // the directory of the entry
	if !hasPath {
		top = repository
	}
	if isPartOfRepository(repository, top) {
		return r.noSuchRepository()
	}

	marks := []string{repository + gitSuffix, filepath.Join(repository, gitSuffix), filepath.Join(repository, "objects")}
	for _, mark := range marks {
		if _, err := os.Stat(mark); !errors.Is(err, fs.ErrNotExist) { // the repository exists, but git cannot read it
			return failed
		}
	}

	// The nearest directory that exists shows whether the disk is mounted.
	for dir := repository; ; dir = filepath.Dir(dir) {
		entries, err := os.ReadDir(dir)
		switch {
		case len(entries) > 0 && hasPath:
			return r.noSuchRepository()
		case err != nil && !errors.Is(err, fs.ErrNotExist), len(entries) > 0:
			return failed
		case err == nil, len(dir) <= len(top):
			return fmt.Errorf("the directory of the entry is missing or empty; mount it, or correct `git:`: %w", failed)
		}
	}
}

// bareParts are the names in a bare repository that are also valid names of packages.
var bareParts = []string{"HEAD", "branches", "config", "description", "hooks", "info", "logs", "objects", "refs"}

// isPartOfRepository reports whether a name below top leads into git's own files in a bare
// repository. Such a path looks like a broken repository, but is that of a package.
func isPartOfRepository(name, top string) bool {
	for dir := filepath.Dir(name); len(dir) > len(top); name, dir = dir, filepath.Dir(dir) {
		head, err := os.Stat(filepath.Join(dir, "HEAD"))
		if err == nil && head.Mode().IsRegular() {
			return slices.Contains(bareParts, filepath.Base(name))
		}
	}
	return false
}
