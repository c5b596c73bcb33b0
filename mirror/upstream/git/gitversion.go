package git

import (
	"fmt"
	"os/exec"
	"strings"
)

// gitVersion is the version of the installed git.
type gitVersion struct {
	output       string // of "git version"
	major, minor int    // zero if the output is not understood
	patch        int
}

func readGitVersion(program string) (gitVersion, error) {
	out, err := exec.Command(program, "version").Output()
	if err != nil {
		return gitVersion{}, fmt.Errorf("%s version: %w", program, err)
	}

	v := gitVersion{output: strings.TrimSpace(string(out))}
	_, _ = fmt.Sscanf(v.output, "git version %d.%d.%d", &v.major, &v.minor, &v.patch) // require rejects zeros
	return v, nil
}

// require returns an error if git is older than the given minor release of git 2.
func (v gitVersion) require(program string, minMinor int) error {
	if v.major > 2 || v.major == 2 && v.minor >= minMinor {
		return nil
	}
	return fmt.Errorf("%s says that it is %.100q, and modules from git repositories need git 2.%d or newer: "+
		"install that, or use the container image that has it", program, v.output, minMinor)
}

// userAgent returns the User-Agent for requests of git's protocol. It begins like git's own, because
// some servers and sign-in gateways refuse all other clients.
func (v gitVersion) userAgent() string {
	return fmt.Sprintf("git/%d.%d.%d (modmirror)", v.major, v.minor, v.patch)
}
