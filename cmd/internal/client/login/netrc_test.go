package login

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLoginKeepsTheHelperIfNetrcCannotBeWritten(t *testing.T) {
	for name, prepare := range map[string]func(file string) error{
		"read-only":      func(file string) error { return os.WriteFile(file, []byte("# mine\n"), 0o400) },
		"a directory":    func(file string) error { return os.Mkdir(file, 0o700) },
		"a link to none": func(file string) error { return os.Symlink(file+".unmounted", file) },
		"a huge file":    func(file string) error { return errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, 5<<20)) },
	} {
		t.Run(name, func(t *testing.T) {
			home := t.TempDir()
			file := filepath.Join(home, "netrc")
			for name, value := range (settings{"HOME": home, "XDG_CONFIG_HOME": home, "AppData": home, "NETRC": file,
				"GOENV": filepath.Join(home, "env"), "GO_TELEMETRY_CHILD": "2"}) {
				t.Setenv(name, value)
			}
			if err := prepare(file); err != nil {
				t.Fatal(err)
			}
			before, _ := os.Lstat(file)

			m := Machine{Go: Go{File: os.Getenv("GOENV")}, Helper: helper, Getenv: func(string) string { return "" }}
			r, err := m.LogIn(t.Context(), new(State), &Login{URL: mirrorURL, Token: "new", Netrc: true})
			if err != nil || !strings.Contains(strings.Join(r.Notes, ""), "cannot be written") {
				t.Fatalf("LogIn: %+v, %v, want a note", r, err)
			}

			if goEnv, _ := m.Settings(); goEnv["GOAUTH"] != helper+";netrc" {
				t.Errorf("GOAUTH=%s, want the helper", goEnv["GOAUTH"])
			}
			if after, _ := os.Lstat(file); !os.SameFile(before, after) {
				t.Error("the login has replaced the file")
			}
		})
	}
}
