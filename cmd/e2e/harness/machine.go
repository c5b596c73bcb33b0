package harness

import (
	"context"
	"net/http"
	"os/exec"
	"slices"
)

// commandAt returns a command that runs on the given machine, or on this one if at is nil.
func commandAt(ctx context.Context, at machine, name string, args ...string) *exec.Cmd {
	if at == nil {
		return exec.CommandContext(ctx, name, args...)
	}
	return at.Command(ctx, name, args...)
}

// Named is the local machine with a custom /etc/hosts.
type Named string // path of the replacement hosts file

// Command returns a command that runs with the replacement file mounted over /etc/hosts.
func (hosts Named) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	script := `mount --bind "$0" /etc/hosts && exec "$@"`
	unshareArgs := []string{"--mount", "sh", "-c", script, string(hosts), name}
	return exec.CommandContext(ctx, "unshare", slices.Concat(unshareArgs, args)...)
}

// Client returns the default client.
func (Named) Client() *http.Client { return http.DefaultClient }

// machine runs commands in another network environment, such as a network namespace. Its processes
// may not share the test's loopback interface.
type machine interface {
	Command(ctx context.Context, name string, args ...string) *exec.Cmd
	Client() *http.Client // returns a client that connects from that machine
}
