package harness

import (
	"os"
	"strings"
	"testing"
)

func TestOldCommitNeedsHistory(t *testing.T) {
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	git := func(dir string, args ...string) string {
		t.Helper()
		out, err := gitOutput(dir, args...)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(out))
	}

	origin, clone := t.TempDir(), t.TempDir()
	git(origin, "init")
	for _, subject := range []string{"old", "new"} {
		git(origin, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--allow-empty", "-m", subject)
	}
	old := git(origin, "rev-parse", "HEAD^")
	git(clone, "clone", "--depth=1", "file://"+origin, ".")

	if got, err := findCommit(clone, old); err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Errorf("in a shallow clone: got %q, %v; want an error that names git fetch --unshallow", got, err)
	}

	git(clone, "fetch", "--unshallow")
	if got, err := findCommit(clone, old); got != old {
		t.Errorf("with the history: got %q, %v; want %s", got, err, old)
	}
}
