//go:build clients && linux

// Package clients runs the recipes of docs/developers.md and docs/scanners-and-bots.md with the
// real Renovate, mise, Bazel, Hugo and gopls, and those of docs/private-modules.md with the real
// Gitea. make clients installs them.
//
// Each test has a network namespace without a way out, and a mirror with TLS, a required login,
// private modules and a cooldown. It fails if a private name reaches the mirror's upstream, or the
// mock of all other hosts.
package clients

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
)

func TestMain(m *testing.M) { harness.Main(m, func() { cli.Main("devel", "") }) }

// installed returns the path of a file that install.sh provides.
func installed(t *testing.T, name string) string {
	t.Helper()
	dir := os.Getenv("CLIENTS")
	if dir == "" {
		t.Fatal("CLIENTS does not name the directory of the programs; run make clients")
	}
	return filepath.Join(dir, name)
}

// recipe returns the one code block of the manual that contains marker, with the mirror's address.
func recipe(t *testing.T, marker string) string {
	t.Helper()
	return recipeIn(t, "developers.md", marker)
}

func recipeIn(t *testing.T, page, marker string) string {
	t.Helper()
	var found []string
	for _, block := range harness.CodeFence.FindAllStringSubmatch(harness.ReadDoc(t, page), -1) {
		if strings.Contains(block[1], marker) {
			found = append(found, block[1])
		}
	}

	if len(found) != 1 {
		t.Fatalf("the manual has %d blocks with %q, want 1", len(found), marker)
	}
	address := strings.NewReplacer("goproxy.example.com:3000", mirrorHost, "goproxy.example.com", mirrorHost)
	return address.Replace(found[0])
}
