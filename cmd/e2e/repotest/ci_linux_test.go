package repotest

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// fakeMake has six stages, and prints each one in place of running it.
const fakeMake = `case $* in
*list-stages) echo check test long,slow+s3,long-server ;;
*last-release) echo 5844b85 ;;
-*) ;;
*) echo "made $1"; [ "$1" != "$FAILING" ] ;;
esac`

// runCI runs .ci/run on a fake machine, on which the scripts in changed replace programs. It returns
// the stages that ran.
func runCI(t *testing.T, changed map[string]string, args string) (made []string, output string, exitCode int) {
	t.Helper()
	programs := map[string]string{"make": fakeMake, "id": "echo 0", "go": "true", "git": "true", "unshare": "true"}
	maps.Copy(programs, changed)

	bin := t.TempDir()
	for name, script := range programs {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.CommandContext(t.Context(), harness.Path(".ci", "run"), strings.Fields(args)...)
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}

	for _, match := range regexp.MustCompile(`(?m)^made (.*)`).FindAllStringSubmatch(string(out), -1) {
		made = append(made, match[1])
	}
	return made, string(out), cmd.ProcessState.ExitCode()
}

func TestCIRunsTheSelectedStagesOrNone(t *testing.T) {
	const all = "check unprivileged long slow s3 long-server"
	user := map[string]string{"id": "echo 1000"}
	failing := func(stage string) map[string]string {
		return map[string]string{"make": "FAILING=" + stage + "\n" + fakeMake}
	}

	for _, c := range []struct {
		name, args string
		machine    map[string]string
		made, says string
		exitCode   int
	}{
		{name: "no arguments", made: all, says: "=== make s3: "},
		{name: "named stages", args: "s3 check", made: "check s3"},
		{name: "skipped stages", args: "--skip test s3", made: "check long slow long-server"},
		{name: "a name that begins with another", args: "--skip long-server", made: "check unprivileged long slow s3"},
		{name: "a misspelt stage", args: "--skip lnog", says: "no stage lnog", exitCode: 2},
		{name: "no stage left", args: "s3 --skip s3", says: "no stage to run", exitCode: 2},
		{name: "an ordinary user", machine: user, says: ".ci/run --skip long\n", exitCode: 1},
		{name: "the advice for that user", machine: user, args: "--skip long", made: "check test slow s3 long-server"},
		{name: "a shallow clone", machine: map[string]string{"git": "false"}, says: "--unshallow", exitCode: 1},
		{name: "a failed stage", machine: failing("check"), made: all, says: "FAILED", exitCode: 1},
		{name: "a failed stage in the background", machine: failing("s3"), made: all, says: "FAILED", exitCode: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			made, out, code := runCI(t, c.machine, c.args)

			if !slices.Equal(made, strings.Fields(c.made)) || code != c.exitCode || !strings.Contains(out, c.says) {
				t.Errorf("ran %v and exited with %d, want [%s], %d and %q in:\n%s", made, code, c.made, c.exitCode, c.says, out)
			}
		})
	}
}

func TestHuntListsEachFailedTestWithItsSeed(t *testing.T) {
	const fakeMake = `#!/bin/sh
case "$1 $GOFLAGS" in
"long "*-shuffle=on)
	printf -- '-test.shuffle 11\n--- FAIL: TestA (1s)\n    --- FAIL: TestA/b (1s)\nFAIL\nFAIL\tm/one\t1s\n'
	printf -- 'ok  \tm/two\t1s\n-test.shuffle 22\npanic: test timed out\nFAIL\tm/three\t9s\n'
	exit 2 ;;
"browser "*) exit 2 ;;
esac`
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "make"), []byte(fakeMake), 0o700); err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), harness.Path(".ci", "hunt"), "2", "1", "test", "long", "browser")
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LOGS="+t.TempDir())
	out, err := cmd.CombinedOutput()

	if err == nil || strings.Contains(string(out), "test-1.log") {
		t.Errorf("got %v, want a failure that does not name the stage test:\n%s", err, out)
	}
	for _, want := range []string{
		"long-1.log: m/one TestA -shuffle=11\n",
		"long-2.log: m/one TestA/b -shuffle=11\n",
		"long-2.log: m/three (a crash, a timeout or a failed build) -shuffle=22\n",
		"browser-1.log: (no test)\n",
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("want %q in:\n%s", want, out)
		}
	}
}
