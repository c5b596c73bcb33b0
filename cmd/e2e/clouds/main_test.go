//go:build clouds

// Package clouds tests buckets on Google Cloud and Azure against their emulators, fake-gcs-server
// and Azurite, which make clouds installs. Fakes add what these lack: token services, permissions,
// throttling and soft delete. All tests run in a network namespace that has only loopback.
package clouds

import (
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
)

func TestMain(m *testing.M) {
	harness.CloseNetwork()
	harness.Main(m, func() { cli.Main("devel", "") })
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
