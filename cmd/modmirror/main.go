// Command modmirror runs a Go module mirror. It is a GOPROXY that verifies every file against the
// checksum database before storing it, and a proxy of that database.
//
// The commands and the server are in cmd/internal. CONTRIBUTING.md explains the tree.
package main

import (
	"cmp"
	_ "embed"
	"runtime/debug"
	"strings"

	"modmirror/cmd/internal/cli"
)

// number is the number of the release. The packages, the image and the chart take it from the same
// file.
//
//go:embed VERSION
var number string

// make sets these variables with -ldflags -X.
var (
	version         string // the number and the commit, such as 0.3.0+a5535b6e
	defaultUpstream string // the GOPROXY of the Go toolchain
)

func main() { cli.Main(cmp.Or(version, versionWithoutMake()), defaultUpstream) }

// versionWithoutMake returns the number, with the commit if the go command has recorded it.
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
