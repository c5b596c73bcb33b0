package cli

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/config"
)

// load runs the settings of a command line, an environment and a file through the loader that every
// command uses.
func load(t *testing.T, args []string, env map[string]string, file string) (config.Node, error) {
	t.Helper()
	for k, v := range env {
		t.Setenv(k, v)
	}
	if file != "" {
		path := filepath.Join(t.TempDir(), "config.yaml")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--config", path)
	}
	var c config.Node
	var loaded error
	cmd := &cobra.Command{Use: "x", SilenceErrors: true, SilenceUsage: true, RunE: func(cmd *cobra.Command, _ []string) error {
		loaded = loadSettings(cmd)
		return nil
	}}
	c.Flags(cmd.Flags())
	cmd.SetArgs(args)
	if err := cmd.Execute(); err != nil {
		t.Fatal(err)
	}
	return c, loaded
}

func TestSettingsPrecedence(t *testing.T) {
	file := "listen: file:1\ndata-dir: from-file\nlist-ttl: 5s\nsumdb: [a+00000001+x, b+00000002+y]\noffline: true\nprivate: []\n"
	env := map[string]string{"MODMIRROR_LISTEN": "env:1", "MODMIRROR_DATA_DIR": "from-env"}
	c, err := load(t, []string{"--listen", "flag:1"}, env, file)
	if err != nil {
		t.Fatal(err)
	}
	if c.Listen != "flag:1" || c.DataDir != "from-env" || c.ListTTL != 5*time.Second || !c.Offline || len(c.Private) > 0 {
		t.Errorf("settings = %+v", c)
	}
	if want := []string{"a+00000001+x", "b+00000002+y"}; !slices.Equal(c.SumDB, want) {
		t.Errorf("sumdb = %q, want %q", c.SumDB, want)
	}
	if c.LogFormat != "text" {
		t.Errorf("log-format = %q, want the default", c.LogFormat)
	}
}

func TestRunExitCodes(t *testing.T) {
	for name, tt := range map[string]struct {
		args []string
		code int
		want string
	}{
		"version":             {[]string{"version"}, 0, ""},
		"help":                {nil, 0, ""},
		"unknown flag":        {[]string{"serve", "--upstraem", "x"}, 2, "unknown flag: --upstraem"},
		"unknown command":     {[]string{"server"}, 2, `unknown command "server"`},
		"argument too many":   {[]string{"serve", "x"}, 2, "modmirror serve"},
		"bad level":           {[]string{"serve", "--log-level", "loud"}, 2, `"loud" is not one of`},
		"bad format":          {[]string{"serve", "--log-format", "xml"}, 2, "neither text nor json"},
		"no database":         {[]string{"serve", "--sumdb", ""}, 2, "--sumdb"},
		"blank in private":    {[]string{"serve", "--private", "example.com/a b"}, 2, `--private: pattern "example.com/a b"`},
		"glob in private":     {[]string{"serve", "--private", "example.com/[a"}, 2, `--private: pattern "example.com/[a"`},
		"URL in private":      {[]string{"serve", "--private", "https://example.com/a"}, 2, `--private: pattern "https://example.com/a"`},
		"empty private":       {[]string{"serve", "--private", "example.com/a,,"}, 2, `--private: pattern ""`},
		"address":             {[]string{"serve", "--listen", "999"}, 2, "--listen 999: write :999"},
		"port":                {[]string{"serve", "--listen", "localhost:99999"}, 2, `--listen localhost:99999: "99999" is not a port`},
		"not-found-ttl":       {[]string{"serve", "--not-found-ttl", "2m"}, 2, "--not-found-ttl: at most one minute"},
		"no connections":      {[]string{"serve", "--max-connections", "0"}, 2, "--max-connections: want a number from 1"},
		"too much memory":     {[]string{"serve", "--cache-memory", "2000000"}, 2, "--cache-memory: want a number from 1"},
		"no time":             {[]string{"serve", "--zip-timeout", "0s"}, 2, "--zip-timeout: want a positive duration"},
		"missing config":      {[]string{"serve", "--config", "does-not-exist.yaml"}, 2, "config file"},
		"fsck of nothing":     {[]string{"fsck", "--data-dir", "does-not-exist"}, 2, "--data-dir"},
		"fsck of another":     {[]string{"fsck", "--data-dir", "."}, 1, "there is no catalog.db"},
		"prove of nothing":    {[]string{"prove", "--data-dir", "does-not-exist", "example.com/m@v1.0.0"}, 2, "--data-dir: stat does-not-exist"},
		"prove of another":    {[]string{"prove", "--data-dir", ".", "example.com/m@v1.0.0"}, 1, "there is no catalog.db"},
		"ack-fork of nothing": {[]string{"sumdb", "ack-fork", "--data-dir", "does-not-exist", "x"}, 2, "--data-dir"},
		"audit of another":    {[]string{"cluster", "audit", "--data-dir", "."}, 1, "there is no catalog.db"},
		"ack-fork of another": {[]string{"sumdb", "ack-fork", "--data-dir", ".", "x"}, 1, "there is no catalog.db"},
		"prove without @":     {[]string{"prove", "example.com/m"}, 2, "is not MODULE@VERSION"},
		"prove a bad version": {[]string{"prove", "example.com/m@latest"}, 2, "latest"},
	} {
		t.Run(name, func(t *testing.T) {
			var out, stderr strings.Builder
			code := Run(config.Build{}, tt.args, &out, &stderr)
			if code != tt.code || !strings.Contains(stderr.String(), tt.want) {
				t.Errorf("run(%q) = %d with %q, want %d with %q", tt.args, code, stderr.String(), tt.code, tt.want)
			}
			if lines := strings.Count(strings.TrimSuffix(stderr.String(), "\n"), "\n"); lines > 0 {
				t.Errorf("run(%q) printed %d lines of error, want one: %q", tt.args, lines+1, stderr.String())
			}
		})
	}
}

// restore --check works although the environment names a data directory, as it does in a container.
func TestCheckOfBackupBesideMirror(t *testing.T) {
	t.Setenv("MODMIRROR_DATA_DIR", t.TempDir())
	var out, stderr strings.Builder
	if code := Run(config.Build{}, []string{"restore", "--check", "does-not-exist"}, &out, &stderr); code != 2 || !strings.Contains(stderr.String(), "restore from does-not-exist") {
		t.Errorf("restore --check = %d, %s", code, &stderr)
	}
}

// A command that only reads a data directory does not create one.
func TestAckForkFoundsNothing(t *testing.T) {
	dir := t.TempDir()
	var out, stderr strings.Builder
	if code := Run(config.Build{}, []string{"sumdb", "ack-fork", "--data-dir", dir, "x"}, &out, &stderr); code != 1 {
		t.Errorf("ack-fork = %d, %s", code, &stderr)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the directory has %v, %v", files, err)
	}
}

func TestUnknownVariables(t *testing.T) {
	got := UnknownVariables(Root(config.Build{Version: "devel"}), []string{"MODMIRROR_DATA_DIR=x", "MODMIRROR_DATADIR=x", "MODMIRROR_SERVER=x", "MODMIRROR=x", "HOME=x", "MODMIRROR_UPSTRAEM"})
	if strings.Join(got, " ") != "MODMIRROR_DATADIR MODMIRROR_UPSTRAEM" {
		t.Errorf("unknownVariables = %q", got)
	}
}

// Neither errors nor the log repeat a password in a mistyped or misplaced URL.
func TestNoCredentialsInMessages(t *testing.T) {
	const url = "https://user:secret@example.com"
	t.Setenv("MODMIRROR_PRIVATE", `"`+url)
	for _, args := range [][]string{
		{"serve", "--listen", url}, {"serve", "--private", url}, {"serve", "--sumdb", `"` + url}, {"serve"},
		{"serve", "--private", "x", "--join", url}, {"status", "--server", "ftp://user:secret@example.com"},
	} {
		var out, stderr strings.Builder
		if code := Run(config.Build{}, args, &out, &stderr); code == 0 || strings.Contains(stderr.String(), "secret") || !strings.Contains(stderr.String(), "***@example.com") {
			t.Errorf("run(%q) = %d with %q", args, code, &stderr)
		}
	}
	for _, format := range []string{"text", "json"} {
		var b strings.Builder
		log, err := config.LoggerAt(&b, format, slog.LevelInfo)
		if err != nil {
			t.Fatal(err)
		}
		log.With("source", url).Info("at "+url, "err", errors.New("get "+url+": EOF"))
		if strings.Contains(b.String(), "secret") || strings.Count(b.String(), "***@example.com") != 3 {
			t.Errorf("%s log: %s", format, &b)
		}
	}
}

func TestVersionReadsVariablesButNoFile(t *testing.T) {
	t.Setenv("MODMIRROR_JSON", "true")
	t.Setenv("MODMIRROR_CONFIG", filepath.Join(t.TempDir(), "missing.yaml"))

	var out strings.Builder
	if code := Run(config.Build{}, []string{"version"}, &out, &out); code != 0 || !strings.HasPrefix(out.String(), "{") {
		t.Errorf("exit code %d and output %q, want 0 and JSON", code, out.String())
	}
}

// systemd does not restart a node after a usage error, but a certificate may appear later.
func TestMissingFileOfNodeIsNoUsageError(t *testing.T) {
	missing := &os.PathError{Op: "open", Path: "cert.pem", Err: os.ErrNotExist}
	for _, name := range []string{"serve", "follow", "edge"} {
		cmd, _, err := Root(config.Build{}).Find([]string{name})
		if err := errors.Join(err, cmd.ParseFlags([]string{"--listen-cert", missing.Path})); err != nil {
			t.Fatal(err)
		}
		if isMissingInputFile(cmd, missing) {
			t.Errorf("%s treats a missing certificate as a usage error", name)
		}
	}
}
