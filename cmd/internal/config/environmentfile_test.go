package config

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEnvironmentIsReadAsSystemdDoes(t *testing.T) {
	const text = "# a comment\n; another=one\n\n  PLAIN = a b#c 'd' \r\nEMPTY=\nTWICE=1\nTWICE=2\n" +
		"SINGLE='a \\ \"b\"\nc'\nDOUBLE=\"a \\\"b\\\" \\$c \\d\"\nCONTINUED=a,\\\nb\\\\c"
	want := map[string]string{
		"PLAIN": "a b#c 'd'", "EMPTY": "", "TWICE": "2",
		"SINGLE": "a \\ \"b\"\nc", "DOUBLE": `a "b" $c \d`, "CONTINUED": `a,b\c`,
	}
	if got, err := ParseEnvironment(text); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestWrongEnvironmentLineIsNamedWithoutItsValue(t *testing.T) {
	for _, line := range []string{"export PROXY=s3cret", "PROXY: s3cret", "PROXY='s3cret", "s3cret"} {
		got, err := ParseEnvironment("A=1\n\n" + line + "\nB=2\n")
		if err == nil || !strings.Contains(err.Error(), "line 3") || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got the error %v, want one that names line 3 and no value", line, err)
		}
		if want := map[string]string{"A": "1", "B": "2"}; !maps.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestOnlyChangedVariablesNeedARestart(t *testing.T) {
	dir := t.TempDir()
	unit, ca := Unit{Config: filepath.Join(dir, "modmirror.yaml")}, "SSL_CERT_FILE="+filepath.Join(dir, "ca.pem")

	last := unit.environmentFingerprint()
	for _, step := range []struct {
		file, text   string
		needsRestart bool
	}{
		{EnvironmentName, "#NO_PROXY=a\n", false},
		{EnvironmentName, "NO_PROXY=a\n" + ca, true},
		{EnvironmentName, ca + "\nNO_PROXY='a'", false},
		{"ca.pem", "another CA", true},
	} {
		if err := os.WriteFile(filepath.Join(dir, step.file), []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		next := unit.environmentFingerprint()
		if got := next != last; got != step.needsRestart {
			t.Errorf("%s with %q needs a restart: %v, want %v", step.file, step.text, got, step.needsRestart)
		}
		last = next
	}
}
