package config

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/pflag"
)

func TestRedact(t *testing.T) {
	for _, tt := range [][3]string{
		{"upstream", "https://u:p@a/x,https://token@b|https://c", "https://***@a/x,https://***@b|https://c"},
		{"upstream", "https://u:p@/ ,?'w@a", "https://***@a"},
		{"upstream", "token@a.example.com", "***@a.example.com"},
		{"follow", "https://a?key=k", "https://a?***"},
		{"sumdb", "name+1+key https://u:p@a", "name+1+key https://***@a"},
		{"zone", "https://u:p@a", "https://***@a"},
		{"wan-schedule", "12:00-13:00@UTC=1MB", "12:00-13:00@UTC=1MB"},
	} {
		if got := Redact(tt[0], tt[1]); got != tt[2] {
			t.Errorf("Redact(%q, %q) = %q, want %q", tt[0], tt[1], got, tt[2])
		}
	}
}

func TestUnitLoad(t *testing.T) {
	dir := t.TempDir()
	file, other := filepath.Join(dir, "unit.yaml"), filepath.Join(dir, "other.yaml")
	if err := errors.Join(os.WriteFile(file, []byte("data-dir: file"), 0o600), os.WriteFile(other, []byte("{}"), 0o600)); err != nil {
		t.Fatal(err)
	}
	declare := func(fs *pflag.FlagSet) {
		FileFlag(fs)
		fs.String("data-dir", "", "")
		fs.String("cluster-token-file", "", "")
	}
	for _, tt := range []struct{ running, arg, data, token string }{
		{dir, "--", "unit", other},
		{dir, "--config=" + file, "unit", other},
		{dir, "--data-dir=flag", "flag", other},
		{dir, "--config=" + other, "", ""},
		{"absent", "--config=" + file, "file", ""},
	} {
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		declare(fs)
		err := errors.Join(fs.Parse([]string{tt.arg}), Unit{Running: tt.running, Config: file, DataDir: "unit", TokenFile: other}.Load(fs, declare))
		if data, token := fs.Lookup("data-dir").Value, fs.Lookup("cluster-token-file").Value; err != nil || data.String() != tt.data || token.String() != tt.token {
			t.Errorf("%+v: got %q, %q, %v", tt, data, token, err)
		}
	}
}
