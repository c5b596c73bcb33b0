package login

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
)

// Many developers keep their home directory, ~/.config or single dotfiles in git. This file keeps
// tokens out of their commits.

const gitTimeout = 10 * time.Second

// gitPlace says what git would do with a file.
type gitPlace struct {
	file     string // the path without symbolic links
	checkout string // the root of the checkout that contains the file, or ""
	verdict  gitVerdict
}

type gitVerdict int

const (
	gitLeavesOut gitVerdict = iota // the file is ignored, or in no checkout
	gitCommits                     // the file is tracked, or "git add" would take it
	gitUnknown                     // git is missing, or refuses the checkout, as it may under sudo
)

func (p gitPlace) mayBeCommitted() bool { return p.verdict != gitLeavesOut }

// findInGit asks git about a file, which need not exist. Outside a checkout, it runs no program.
func findInGit(ctx context.Context, file string) gitPlace {
	p := gitPlace{file: withoutLinks(file)}
	if p.checkout = checkoutOf(filepath.Dir(p.file)); p.checkout == "" {
		return p
	}

	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "git", "check-ignore", "--quiet", "--", p.file)
	cmd.Dir = p.checkout
	// In a git hook, these variables name another repository.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == "GIT_DIR" || name == "GIT_WORK_TREE" || name == "GIT_INDEX_FILE"
	})

	const notIgnored = 1
	err := cmd.Run()
	switch exit, ok := errors.AsType[*exec.ExitError](err); {
	case ok && exit.ExitCode() == notIgnored:
		p.verdict = gitCommits
	case err != nil:
		p.verdict = gitUnknown
	}
	return p
}

// withoutLinks resolves the symbolic links in the part of a path that exists.
func withoutLinks(file string) string {
	if target, err := filepath.EvalSymlinks(file); err == nil {
		return target
	}
	if dir := filepath.Dir(file); dir != file {
		return filepath.Join(withoutLinks(dir), filepath.Base(file))
	}
	return file
}

// checkoutOf returns the root of the git checkout that contains a directory, or "".
func checkoutOf(dir string) string {
	switch parent := filepath.Dir(dir); {
	case exists(filepath.Join(dir, ".git")):
		return dir
	case parent == dir, filepath.Base(dir) == ".git":
		return ""
	default:
		return checkoutOf(parent)
	}
}

// stateIgnore is a .gitignore for itself, for logins.json and for the temporary files of [writePrivate].
const stateIgnore = "# modmirror login keeps tokens here.\n/.gitignore\n/logins.json\n/.modmirror-*\n"

// keepStateOutOfGit makes git ignore logins.json. It returns an error if git would still commit that file.
func keepStateOutOfGit(ctx context.Context) error {
	file, err := File()
	if err != nil {
		return err
	}
	if !findInGit(ctx, file).mayBeCommitted() {
		return nil
	}

	ignore := filepath.Join(filepath.Dir(file), ".gitignore")
	if _, err := os.Lstat(ignore); errors.Is(err, os.ErrNotExist) {
		if err := writePrivate(ignore, []byte(stateIgnore)); err != nil {
			return err
		}
	}

	if p := findInGit(ctx, file); p.verdict == gitCommits {
		return fmt.Errorf("the token is not stored, because git would commit %s: add that file to .gitignore, "+
			"run git rm --cached on it if it is tracked, and log in again", p.file)
	}
	return nil
}
