// On Windows and macOS, SSL_CERT_FILE is often set for other programs. It must not hide a company's
// CA in the system's certificate store.
//go:debug x509sslcertoverrideplatform=0

// Command modmirror runs a Go module mirror. It is a GOPROXY that verifies every file against the
// checksum database before storing it, and a proxy of that database.
//
// The commands and the server are in cmd/internal. CONTRIBUTING.md describes the source layout.
package main

import (
	"cmp"
	_ "embed"
	"runtime/debug"
	"strings"

	"modmirror/cmd/internal/cli"
)

// number holds the release version from the VERSION file, such as "0.3.0\n". The OS packages, the
// container image and the Helm chart take their version from the same file.
//
//go:embed VERSION
var number string

// The Makefile sets these variables with -ldflags -X.
var (
	version         string // the release number and commit, such as 0.3.0+a5535b6e
	defaultUpstream string // the GOPROXY of the Go toolchain
)

func main() { cli.Main(cmp.Or(version, versionWithoutMake()), defaultUpstream) }

// versionWithoutMake returns the version of a binary built without the Makefile: the release number
// followed by the commit, or by "devel" if the build info includes no commit.
func versionWithoutMake() string {
	commit, dirty := "devel", ""
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			switch {
			case s.Key == "vcs.revision":
				commit = s.Value[:min(len(s.Value), 8)]
			case s.Key == "vcs.modified" && s.Value == "true":
				dirty = ".dirty"
			}
		}
	}
	return strings.TrimSpace(number) + "+" + commit + dirty
}
