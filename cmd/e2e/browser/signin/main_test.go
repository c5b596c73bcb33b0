//go:build signin

// Package signin follows a developer from an empty laptop to a build, with three nodes, Chromium,
// the go command, and an OIDC provider of another project. It is a module of its own, so that the
// provider is no dependency of the mirror.
//
// If MODMIRROR_SHOTS names a directory, the test saves pictures of the pages there.
package signin

import (
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
)

func TestMain(m *testing.M) { harness.Main(m, func() { cli.Main("devel", "") }) }
