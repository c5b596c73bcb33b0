package config

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// loadNode reads the settings of serve from a command line, the environment and the text of a file.
func loadNode(t *testing.T, line, file string) (*Node, *pflag.FlagSet, error) {
	t.Helper()
	c, fs := new(Node), pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(fs)
	if err := fs.Parse(strings.Fields(line)); err != nil {
		t.Fatal(err)
	}

	if err := SetFromEnv(fs); err != nil {
		return c, fs, err
	}
	return c, fs, FromYAML(fs, new(Node).Flags, "f", []byte(file))
}

func TestPathsAsPeopleWriteThem(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	t.Chdir(t.TempDir())
	t.Setenv("MODMIRROR_LISTEN_KEY", "\"~/b\"\r")
	c, fs, err := loadNode(t, "--listen-cert=~/a", `
data-dir: ~/data
access-log: Off
own-sumdb-key-file: [$HOME/c]
peer-ca: “${HOME}/d”
private: [{match: a.example, token-file: ~/e}]`)

	want := []string{"/home/me/a", "/home/me/b", "/home/me/c", "/home/me/d", "/home/me/e"}
	if err != nil || !slices.Equal(c.Files(), want) || c.DataDir != "/home/me/data" || c.AccessLog.File != "" {
		t.Errorf("files %q, data-dir %q, access-log %q: %v", c.Files(), c.DataDir, c.AccessLog.File, err)
	}
	if got := Warnings(fs); got != nil {
		t.Errorf("warnings: %q", got)
	}

	// An earlier release has made this directory.
	if err := os.MkdirAll("~/data", 0o700); err != nil {
		t.Fatal(err)
	}
	c, fs, err = loadNode(t, "", "data-dir: ~/data")
	if err != nil || c.DataDir != "~/data" || len(Warnings(fs)) != 1 {
		t.Errorf("a node leaves its data for %q, or does not warn: %q, %v", c.DataDir, Warnings(fs), err)
	}
}

func TestRepeatedFlagWarns(t *testing.T) {
	c, fs, _ := loadNode(t, "--upstream http://a --upstream http://b --zone z --zone z", "zone: y")
	if got := Warnings(fs); c.Upstream != "http://b" || len(got) != 1 || !strings.Contains(got[0], "--upstream: it is given") {
		t.Errorf("upstream %s, with the warnings %q", c.Upstream, got)
	}
}

func TestPeerCertificateIsNotTakenForHTTPS(t *testing.T) {
	c, _, _ := loadNode(t, "--peer-cert a --peer-key b", "{}")
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "--listen-cert") {
		t.Errorf("Validate = %v, want advice for HTTPS", err)
	}
}

func TestNoBreakSpaceAfterKey(t *testing.T) {
	for _, tt := range []struct{ file, want string }{ // _ stands for the no-break space
		{"zone:_a", "f:1: a no-break space"},
		{"zone_: a", "f:1: a no-break space"},
		{"zone:_a\n# a comment\noffline: true", "f:1: a no-break space"},
		{"offline: true\r\nzone:_a", "f:2: a no-break space"},
		{"private:\n  - match:_a.example", "f:2: a no-break space"},
		{"oidc:\n  - issuer:_https://a.example", "f:2: a no-break space"},
		{"# note:_a\nzome: a", "f:2: unknown setting"},
	} {
		_, _, err := loadNode(t, "", strings.ReplaceAll(tt.file, "_", "\u00a0"))
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q: error = %v, want %q", tt.file, err, tt.want)
		}
	}
}
