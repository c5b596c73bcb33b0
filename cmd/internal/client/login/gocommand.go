package login

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/version"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/cmd/internal/config/runfile"
)

// Go is the user's go command.
type Go struct {
	Version string `json:"GOVERSION"`
	File    string `json:"GOENV"` // the file that go env -w writes

	DefaultProxy string // the toolchain's default GOPROXY
}

// FindGo locates the go command in PATH, and queries its version and defaults.
func FindGo(ctx context.Context) (Go, error) {
	var g Go
	out, err := runGo(ctx, nil, "env", "-json", "GOVERSION", "GOENV")
	if errors.Is(err, exec.ErrNotFound) {
		return g, errors.New("there is no go command in PATH: install Go first")
	}
	if err != nil {
		return g, err
	}
	if err := json.Unmarshal(out, &g); err != nil {
		return g, err
	}

	out, err = runGo(ctx, []string{"GOENV=off"}, "env", "GOPROXY")
	if err != nil {
		return g, err
	}
	g.DefaultProxy = strings.TrimSpace(string(out))

	if g.File == "" || g.File == "off" {
		return g, errors.New("the go command keeps no settings here: unset GOENV=off, and set HOME")
	}
	return g, nil
}

// runGo runs the go command outside any module. It unsets environment variables such as GOPROXY,
// which would override the values saved by "go env -w".
func runGo(ctx context.Context, env []string, args ...string) ([]byte, error) {
	dir, err := os.MkdirTemp("", "modmirror-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains(managedSettings, strings.ToUpper(name))
	})
	cmd.Env = slices.Concat(cmd.Env, env, []string{"GOTOOLCHAIN=local", "GOWORK=off", "GO111MODULE=on"})

	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("go %s: %w\n%s", args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, err
}

// HasGOAUTH reports whether the go command supports GOAUTH. Versions before 1.24 read only netrc.
func (g Go) HasGOAUTH() bool { return g.isAtLeast("go1.24") }

// ignoresFinalSlash reports whether the go command matches the netrc entry "machine HOST/".
func (g Go) ignoresFinalSlash() bool { return g.isAtLeast("go1.25") }

// isAtLeast compares the version with a release. A development version counts as the newest.
func (g Go) isAtLeast(release string) bool {
	v, _, _ := strings.Cut(g.Version, " ")
	return !version.IsValid(v) || version.Compare(v, release) >= 0
}

// Settings returns the values saved by go env -w. It reads the file directly, because the output of
// go env does not distinguish an unset value from its default.
func (g Go) Settings() (map[string]string, error) {
	b, err := os.ReadFile(g.File)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	goEnv := map[string]string{}
	for line := range strings.Lines(string(b)) {
		if name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), "="); ok {
			goEnv[name] = value
		}
	}
	return goEnv, nil
}

// Apply makes changes with go env -w and -u.
func (g Go) Apply(ctx context.Context, changes []Change) error {
	var set, unset []string
	for _, c := range changes {
		if c.To == "" {
			unset = append(unset, c.Name)
		} else {
			set = append(set, c.Name+"="+c.To)
		}
	}

	if err := editGoEnv(ctx, "-w", set); err != nil {
		return err
	}
	return editGoEnv(ctx, "-u", unset)
}

// editGoEnv runs go env with the given flag and arguments. It does nothing if args is empty.
func editGoEnv(ctx context.Context, flag string, args []string) error {
	if len(args) == 0 {
		return nil
	}
	_, err := runGo(ctx, nil, append([]string{"env", flag}, args...)...)
	return err
}

// Download runs "go mod download" with empty caches, to download and verify a module version with
// the settings of a login.
func (g Go) Download(ctx context.Context, l *Login, moduleVersion string) error {
	dir, err := os.MkdirTemp("", "modmirror-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	env := []string{"GOPATH=" + dir, "GOMODCACHE=" + filepath.Join(dir, "mod"), "GOFLAGS=-modcacherw"}
	if l.Endpoint() != l.URL {
		env = append(env, "GOPROXY="+l.Endpoint()) // the first name is down, and may hang
	}
	_, err = runGo(ctx, env, "mod", "download", "--", moduleVersion)
	return err
}

// Helper returns the GOAUTH entry that runs this program as a credential helper.
func Helper() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}

	// Prefer the name in PATH if it refers to this executable. Package managers put a stable
	// symlink there, while the real path changes with each upgrade.
	if link, err := exec.LookPath("modmirror"); err == nil && filepath.IsAbs(link) && runfile.SameFile(link, self) {
		self = link
	}

	switch {
	case strings.ContainsAny(self, ";\"\n"):
		return "", fmt.Errorf("GOAUTH cannot name %q: move the binary, or keep the token in netrc", self)
	case strings.ContainsAny(self, " \t'"):
		self = `"` + self + `"`
	}
	return self + " " + HelperCommand, nil
}
