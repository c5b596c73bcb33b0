package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestNoProxyPatternsAreReadAsByTheGoCommand(t *testing.T) {
	for name, tt := range map[string]struct{ variable, userFile, installation, want string }{
		"the installation's default": {installation: "GOPRIVATE=a.example\n", want: "a.example"},
		"go env -w overrides that":   {userFile: "GOPRIVATE=b.example\n", installation: "GOPRIVATE=a.example\n", want: "b.example"},
		"a variable overrides both":  {variable: "c.example", userFile: "GOPRIVATE=b.example\n", want: "c.example"},
		"GONOPROXY comes first":      {variable: "c.example", userFile: "GONOPROXY=none\n", want: "none"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"env": tt.userFile, "go.env": tt.installation} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("GOENV", filepath.Join(dir, "env"))
			t.Setenv("GOROOT", dir)
			t.Setenv("GOPRIVATE", tt.variable)
			t.Setenv("GONOPROXY", "")

			if got := noProxyPatterns(); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
