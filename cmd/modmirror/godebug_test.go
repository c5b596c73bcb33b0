package main

import (
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// The setting has no effect on Linux, so the test reads it from the build.
func TestLaptopsKeepTheSystemCertificateStore(t *testing.T) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		t.Fatal("the binary has no build information")
	}

	if !slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
		return s.Key == "DefaultGODEBUG" && strings.Contains(s.Value, "x509sslcertoverrideplatform=0")
	}) {
		t.Errorf("SSL_CERT_FILE would replace the certificate store on Windows and macOS: %v", info.Settings)
	}
}
