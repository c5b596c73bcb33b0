package setup

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestGitWouldCommitNoSecret(t *testing.T) {
	t.Parallel()
	dir := newSetup(t, answers(t, production+" --backup /backup"))
	newMachine(t, "a").install(dir)

	git := func(args ...string) []string {
		out := must(exec.CommandContext(t.Context(), "git", append([]string{"-C", dir}, args...)...).Output())
		return strings.Fields(string(out))
	}
	git("init", "--quiet")

	got := git("ls-files", "--others", "--exclude-per-directory=.gitignore")
	want := []string{".gitignore", "cluster-id", "modmirror-backup.service", "modmirror-backup.timer",
		"modmirror-drill.service", "modmirror-drill.timer", "modmirror.yaml", "policy.yaml", "tls.crt"}
	if !slices.Equal(got, want) {
		t.Errorf("git would commit %q, want %q", got, want)
	}
}
