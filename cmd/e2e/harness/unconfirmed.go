package harness

import (
	"errors"
	"os/exec"
	"strings"
)

// RunUnconfirmed runs a command that restricts access while a member is down or lags. The test fails
// unless the command exits with 1 and says that its change is committed.
func (s *Site) RunUnconfirmed(args ...string) (stdout, stderr string) {
	s.T.Helper()
	stdout, stderr, err := s.TryRun(args...)

	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ExitCode() != 1 || !strings.Contains(stderr, "the change is committed, but not yet in force") {
		s.T.Fatalf("modmirror %q: got %v, want exit code 1 for a committed change:\n%s%s", args, err, stdout, stderr)
	}
	return stdout, stderr
}
