//go:build systemd

package systemd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

func TestRunningDockerDaemonIsUsedAndKept(t *testing.T) {
	t.Parallel()
	const script = `"$0" docker info -f '{{.DockerRootDir}}'; docker info -f '{{.DockerRootDir}}'`

	out, err := exec.Command("sh", "-ec", script, harness.Path(".ci/with-docker")).Output()

	if dirs := strings.Fields(string(out)); err != nil || len(dirs) != 2 || dirs[0] != dirs[1] {
		t.Errorf("the daemons during and after the command have the directories %q (%v), want the same", dirs, err)
	}
}

func TestPrivateDockerDaemonEndsWithFailedCommand(t *testing.T) {
	t.Parallel()
	const (
		hideDaemons = `mount -t tmpfs tmpfs /run; unset DOCKER_HOST; DOCKER_CONTEXT=default exec "$@"`
		command     = `dir=$(dirname "$(docker info -f '{{.DockerRootDir}}')"); echo "$dir"; cat "$dir/pid"; exit 7`
	)

	var stderr strings.Builder
	cmd := exec.Command("unshare", "--mount", "--net", "sh", "-ec", hideDaemons, "sh",
		harness.Path(".ci/with-docker"), "sh", "-ec", command)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != 7 {
		t.Fatalf("got %v, want the command's exit status 7\n%s", err, &stderr)
	}

	var dir, pid string
	if _, err := fmt.Sscan(string(out), &dir, &pid); err != nil {
		t.Fatalf("the command printed %q: %v", out, err)
	}
	for _, name := range []string{dir, "/proc/" + pid} {
		if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left (%v)", name, err)
		}
	}
}
