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
	"sync"
	"time"

	"modmirror/mirror/base/retry"
)

// This file distinguishes a repository that does not exist from one that cannot be read right now.
// The first must become a 404 and the second must not. Over ssh and for local directories there is
// no status code, so we rely on error messages and on the state of the file system.

func (r *repo) noSuchRepository() error { return absent("%s: there is no such repository", r.name) }

// Over ssh, only the error text shows that a repository does not exist.
var (
	// forgeLacks matches the "no such repository" messages of GitHub, GitLab, Gitea, Bitbucket,
	// Azure DevOps, CodeCommit, Gerrit and gitolite.
	forgeLacks = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)(repository|project) not found|project you were looking for could not be found|` +
			`cannot find repository|repository (\S+ )?does not exist|RepositoryDoesNotExist|TF401019|DENIED by fallthru|` +
			`not a valid repository name|invalid repo(sitory)? (name|path)`)
	})

	// gitLacks matches git's own messages, which are ambiguous: they also appear if the server's
	// disk is not mounted. The second one occurs when the path is a file, such as
	// REPOSITORY/config.
	gitLacks = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`does not appear to be a git repository|invalid gitfile format`)
	})

	// sshRefuses matches authentication and configuration errors, which retrying cannot fix.
	sshRefuses = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)permission denied|access denied|host key verification|load key|too many authentication|unable to negotiate|ssh: not found`)
	})
)

// diagnoseSSH classifies a failure of ls-remote over ssh by its text.
func (r *repo) diagnoseSSH(failed error) error {
	e, ok := errors.AsType[*runError](failed)
	switch {
	case !ok:
		return failed
	case forgeLacks().MatchString(e.raw):
		return r.noSuchRepository()
	case gitLacks().MatchString(e.raw):
		return r.missingUnlessLost(failed)
	case sshRefuses().MatchString(e.raw):
		return failed
	}
	return retry.Mark(failed)
}

// missingUnlessLost classifies an error that could mean either a missing repository or a broken
// host. If this node has read the repository before, it assumes an outage until another repository
// from the same source responds.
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

// diagnoseFile is like diagnose, but for file:// URLs. If the configured directory is missing, or a
// directory along the path is empty, the disk may not be mounted. That is reported as an outage.
func (r *repo) diagnoseFile(failed error) error {
	fixed, _, hasPath := strings.Cut(r.source.rule.template, pathPlaceholder)
	u, err := url.Parse(r.url)
	base, errBase := url.Parse(fixed)
	if err != nil || errBase != nil {
		return failed
	}

	repository := filepath.Clean(filepath.FromSlash(u.Path))
	top := filepath.Dir(filepath.FromSlash(base.Path)) // the configured base directory
	if !hasPath {
		top = repository
	}
	if isPartOfRepository(repository, top) {
		return r.noSuchRepository()
	}

	marks := []string{repository + gitSuffix, filepath.Join(repository, gitSuffix), filepath.Join(repository, "objects")}
	for _, mark := range marks {
		// If any of these paths may exist, the repository is not missing; git just cannot read it.
		if _, err := os.Stat(mark); !errors.Is(err, fs.ErrNotExist) {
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

// bareParts lists the files and directories in a bare repository that are also valid Go package
// names.
var bareParts = []string{"HEAD", "branches", "config", "description", "hooks", "info", "logs", "objects", "refs"}

// isPartOfRepository reports whether a path is one of git's internal files in a bare repository
// under the top directory. For example, a request for package app/config leads to the config file
// of repository app, which must not be mistaken for a broken repository.
func isPartOfRepository(name, top string) bool {
	for dir := filepath.Dir(name); len(dir) > len(top); name, dir = dir, filepath.Dir(dir) {
		head, err := os.Stat(filepath.Join(dir, "HEAD"))
		if err == nil && head.Mode().IsRegular() {
			return slices.Contains(bareParts, filepath.Base(name))
		}
	}
	return false
}
