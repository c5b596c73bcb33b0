package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
)

// leaves returns the visible commands without subcommands, by their words after "modmirror".
func leaves(c *cobra.Command) map[string]*cobra.Command {
	if !c.HasSubCommands() {
		return map[string]*cobra.Command{strings.TrimPrefix(c.CommandPath(), "modmirror "): c}
	}
	all := map[string]*cobra.Command{}
	for _, sub := range c.Commands() {
		for name, leaf := range leaves(sub) {
			if !leaf.Hidden {
				all[name] = leaf
			}
		}
	}
	return all
}

// needsNode reports whether c acts on the node at --peer. A drill only compares a backup with it.
func needsNode(c *cobra.Command) bool { return c.Flag("peer") != nil && c.Name() != "restore" }

func TestCommandsLookAlike(t *testing.T) {
	t.Parallel()
	noResult := []string{"serve", "edge", "follow", "cluster local", "goauth"}
	root := Root(config.Build{})
	for name, c := range leaves(root) {
		if c.Flag("json") == nil && !slices.Contains(noResult, name) {
			t.Errorf("%s has no --json", name)
		}
		if needsNode(c) && c.Flag("server") == nil || c.Flag("server") != nil && c.Flag("data-dir") == nil {
			t.Errorf("%s does not use the flags of package client", name)
		}
		if args, _, _ := strings.Cut(strings.TrimPrefix(c.Use, c.Name()), "--"); args != strings.ToUpper(args) {
			t.Errorf("%s: write the arguments in capitals:%s", name, args)
		}
	}
	for _, c := range root.Commands() {
		if c.GroupID == "" && !c.Hidden && c.Name() != "goauth" && c.Name() != "version" {
			t.Errorf("%s is in no group of the help", c.Name())
		}
	}
	wantOutput(t, []string{"help"}, 0, `\[flags\]\n\nRunning a mirror:\n  serve `, `(?s)Examples:.*Exit codes:`, `^Other commands:\n`,
		`^  --server URL `, `^  --peer-ca file `)
	wantOutput(t, []string{"--help"}, 0, `^Common commands:\n(  .*\n){11}\n`, `"modmirror help" for all commands`)
	wantOutput(t, []string{"token", "add", "--help"}, 0, `"modmirror help" explains:\n  --.* --peer-key\n`)
	wantOutput(t, []string{"version", "--json"}, 0, `\A\{\n  "arch": `)
}

// Every command follows the rule for exit codes. No node runs.
func TestExitCodesOfAllCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	places, system := runfile.Places, runfile.SystemDataDir
	t.Cleanup(func() { runfile.Places, runfile.SystemDataDir = places, system })
	runfile.Places, runfile.SystemDataDir = func() []runfile.Place { return nil }, t.TempDir()
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Chdir(t.TempDir())
	const version = "example.com/m@v1.0.0"
	values := strings.NewReplacer("MODULE@VERSION", version, "PATTERN[@VERSIONS]", version, "REPLICAS", "3",
		"FILE", configFileWith(t, "rules: []"), "DIR|URL|BUNDLE...", ".", "ID", "1", "VERSION", "v1.0.0")
	module := t.TempDir()
	if err := os.WriteFile(filepath.Join(module, "go.mod"), []byte("module example.com/m\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	more := map[string]string{"token add": "--admin", "remove": "--reason x", "warm": version, "cluster shrink": "--yes",
		"export": "--all", "cluster recover": "--show", "publish": module + " --include .", "token edit": "--read example.com",
		"waiver request": "--reason x", "waiver decline": "--reason x", "waiver approve": "--until 7d"}
	for name, c := range leaves(Root(config.Build{})) {
		line := strings.Fields(name)
		for _, arg := range strings.Fields(c.Use)[1:] {
			if arg[0] != '[' && name != "cluster local" {
				line = append(line, values.Replace(arg))
			}
		}
		want := func(code int, text string, flags ...string) {
			t.Helper()
			wantOutput(t, slices.Concat(line, strings.Fields(more[name]), flags), code, text)
		}
		want(2, "unknown flag", "--nonsense")
		if name != "version" && name != "goauth" {
			want(2, "missing", "--config", "missing")
		}
		if c.Flag("server") != nil || name == "fsck" || name == "cluster recover" || name == "cluster reset" {
			want(2, "missing", "--data-dir", "missing")
		}
		if needsNode(c) {
			want(2, "missing", "--peer", "localhost:0", "--cluster-token-file", "missing")
			if name != "status" && name != "prove" { // these would try the default port
				wantOutput(t, slices.Concat(line, strings.Fields(more[name])), 1, "no running mirror")
			}
		}
		if f := c.Flag("server"); f != nil && f.Hidden {
			want(2, "can damage or copy the cluster", "--server", "http://localhost:0")
		} else if f != nil {
			want(2, "missing", "--server", "http://localhost:0", "--token-file", "missing")
			want(1, "no mirror responds", "--server", "http://localhost:0")
		}
	}
	for _, line := range []string{"import", "warm", "policy apply", "policy test", "restore", "restore --check"} {
		wantOutput(t, append(strings.Fields(line), "missing"), 2, "missing")
	}
	wantOutput(t, strings.Fields("restore . --peer localhost:0"), 2, "--peer is for --check")
	wantOutput(t, strings.Fields("restore . --check --peer localhost:0 --cluster-token-file missing"), 2, "missing")
	wantOutput(t, []string{"sumdb", "key", "sum.example.com", filepath.Join("missing", "key")}, 2, "missing")
}
