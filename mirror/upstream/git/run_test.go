package git

import (
	"context"
	"strings"
	"testing"
)

func TestErrorNamesSubcommand(t *testing.T) {
	s := newRig(t).source()
	// The clone is never created, so every command that reads it fails.
	r := s.clones.repo(s, Place{URL: "file://" + t.TempDir(), Root: "github.com/acme/app"})
	defer r.release()

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()

	for _, options := range []string{"", "-c core.eol=lf", "-c core.eol=lf -c core.autocrlf=input"} {
		args := func(command string) []string { return append(strings.Fields(options), command) }
		check := func(failure string, err error, want string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s with options %q: error = %v, want it to contain %q", failure, options, err, want)
			}
		}

		_, err := r.run(t.Context(), call{}, args("log")...)
		check("failed command", err, "git log: ")

		_, err = r.run(cancelled, call{}, args("log")...)
		check("cancelled command", err, "git log: ")

		err = r.runTo(t.Context(), &limitedWriter{left: 0}, call{}, args("version")...)
		check("output above the limit", err, "git version: ")
	}
}
