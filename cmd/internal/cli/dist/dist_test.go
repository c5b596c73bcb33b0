package dist

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

func TestGenerate(t *testing.T) {
	root := &cobra.Command{Use: "modmirror", Version: "v1"}
	serve := &cobra.Command{Use: "serve", Short: "Run it", Long: ".info files\n'a\\b' …\n\n  x  y", Run: func(*cobra.Command, []string) {}}
	serve.Flags().Duration("list-ttl", time.Minute, "cache lists")
	root.AddCommand(serve, Command())
	dir := t.TempDir()
	if err := generate(root, "dist.go", dir); err == nil || !strings.Contains(err.Error(), "build information of dist.go") {
		t.Errorf("generate for a file that is no binary: %v", err)
	}
	if err := generate(root, os.Args[0], dir); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{
		{"man/man1/modmirror.1", `\fBmodmirror\-serve\fR(1)`},
		{"man/man1/modmirror-serve.1", "\n\\&.info files\n\\(aqa\\eb\\(aq \\[u2026]\n.PP\n.nf\n  x  y\n.fi\n"},
		{"man/man1/modmirror-serve.1", "\\fB\\-\\-list\\-ttl\\fR duration\ncache lists (default 1m)\n"},
		{"modmirror/modmirror.yaml", "\n# cache lists\n#list-ttl: 1m\n"},
		{"bash-completion/completions/modmirror", "-F __start_modmirror modmirror"},
		{"zsh/site-functions/_modmirror", "#compdef modmirror"},
		{"fish/vendor_completions.d/modmirror.fish", "complete -c modmirror"},
		{"doc/modmirror/sbom.cdx.json", "pkg:golang/stdlib@"},
	} {
		if b, err := os.ReadFile(filepath.Join(dir, c[0])); err != nil || !strings.Contains(string(b), c[1]) {
			t.Errorf("%s lacks %q: %v\n%s", c[0], c[1], err, b)
		}
	}
	if pages, _ := os.ReadDir(filepath.Join(dir, "man", "man1")); len(pages) != 2 {
		t.Errorf("man pages %v, want none for the hidden command", pages)
	}
}

func TestSBOM(t *testing.T) {
	var out strings.Builder
	err := writeSBOM(&out, "v1", []byte("code"), &debug.BuildInfo{GoVersion: "go1.26.9", Deps: []*debug.Module{
		{Path: "example.com/a", Version: "v2.0.0+incompatible"},
		{Path: "example.com/b", Version: "v1.0.0", Replace: &debug.Module{Path: "example.com/fork", Version: "v1.0.1"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	var bom struct {
		Metadata     struct{ Component component }
		Components   []component
		Dependencies []struct{ DependsOn []string }
	}
	if err := json.Unmarshal([]byte(out.String()), &bom); err != nil {
		t.Fatal(err)
	}
	want := []string{"pkg:golang/stdlib@1.26.9", "pkg:golang/example.com/a@v2.0.0%2Bincompatible", "pkg:golang/example.com/fork@v1.0.1"}
	listed := slices.EqualFunc(bom.Components, want, func(c component, purl string) bool { return c.PURL == purl })
	if !listed || !slices.Equal(bom.Dependencies[0].DependsOn, want) {
		t.Errorf("want the components %q:\n%s", want, &out)
	}
	if got, want := bom.Metadata.Component.Hashes[0].Content, fmt.Sprintf("%x", sha256.Sum256([]byte("code"))); got != want {
		t.Errorf("hash of the binary = %s, want %s", got, want)
	}
}
