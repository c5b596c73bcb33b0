package setup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEnvironmentIsInstalledLikeASecret(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	file, installed := filepath.Join(dir, "environment"), a.path("environment")
	write(t, installed, "#NO_PROXY=.corp.example.com\n") // from the package

	write(t, file, "HTTPS_PROXY=http://me:s3cret1@proxy\r\nNO_PROXY=a\r\nSSL_CERT_FILE=/etc/modmirror/ca.pem\r\n")
	write(t, filepath.Join(dir, "ca.pem"), "the company's CA\n")
	a.refuses(dir, "add --replace")
	a.opts.Replace = true
	wantFiles(t, "the first variables", a.install(dir), a.path("ca.pem"), installed)
	if mode := must(os.Stat(installed)).Mode().Perm(); mode != 0o640 {
		t.Errorf("the file has the mode %v, want 640", mode)
	}

	appendTo(t, file, "# only a comment\n")
	wantFiles(t, "a comment", a.install(dir))

	a.opts.Replace = false
	write(t, file, "HTTPS_PROXY=http://me:s3cret2@proxy\nGOGC=50\nSSL_CERT_FILE=/etc/modmirror/ca.pem\n")
	if got := a.refuses(dir, "\n  + GOGC\n  HTTPS_PROXY differs\n  - NO_PROXY\n"); strings.Contains(got, "s3cret") {
		t.Errorf("the difference has a password:\n%s", got)
	}

	a.opts.Replace = true
	write(t, file, "export NO_PROXY=a\n")
	a.refuses(dir, "line 1 sets no variable")

	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	wantFiles(t, "a directory without the file", a.install(dir))
	write(t, file, "")
	wantFiles(t, "an empty file", a.install(dir), installed)
}

func TestVariablesThatStopAStoppedNodeAreTakenBack(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	write(t, filepath.Join(dir, "environment"), "MODMIRROR_LISTEN=nonsense\n")
	a.running, a.Start = false, func(context.Context) error { return errExited }
	a.refuses(dir, "keeps its old files")
}

func TestOlderFaultHoldsUpNoRotation(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	a.CheckStart = func(context.Context) error { return errors.New("the log's directory is gone") }
	write(t, filepath.Join(dir, "git-token"), "rotated\n")

	a.opts.Replace = true
	done := a.install(dir)
	wantFiles(t, "the rotation", done, a.path("git-token"))
	if !warnsOf(done, "directory is gone") {
		t.Errorf("got the warnings %q, want the older fault among them", done.Warnings)
	}
}

func TestSlowNodeKeepsTheNewFiles(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	write(t, filepath.Join(dir, "git-token"), "rotated\n")
	a.running, a.Start = false, func(context.Context) error { a.running = true; return os.ErrDeadlineExceeded }

	_, err := a.Install(t.Context(), dir, Options{Node: a.host, Replace: true})
	if token := tree(t, a.Etc)["git-token"]; err == nil || !a.running || token != "rotated\n" {
		t.Errorf("got %v, running: %v, and the token %q; want an error, and a node with the new token", err, a.running, token)
	}
}
