//go:build s3

// Package s3 tests against a real S3 server, versitygw. make s3 builds it, and names it in
// VERSITYGW.
package s3

import (
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
)

func TestMain(m *testing.M) { harness.Main(m, func() { cli.Main("devel", "") }) }
