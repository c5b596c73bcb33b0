//go:build faults

package faults

import (
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
)

func TestMain(m *testing.M) { harness.Main(m, func() { cli.Main("devel", "") }) }
