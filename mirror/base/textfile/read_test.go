package textfile

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReadReturnsUTF8(t *testing.T) {
	for name, c := range map[string]struct{ data, want string }{
		"UTF-8":                 {"aä\n", "aä\n"},
		"Notepad":               {"\ufeffaä\r\n", "aä\r\n"},
		"PowerShell":            {"\xff\xfea\x00\xe4\x00\n\x00", "aä\n"},
		"big-endian UTF-16":     {"\xfe\xff\x00a\x00\xe4", "aä"},
		"UTF-16 without a mark": {"a\x00\xe4\x00", "aä"},
		"only a mark":           {"\xff\xfe", ""},
		"Latin-1 is unchanged":  {"a\xe4", "a\xe4"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(file, []byte(c.data), 0o600); err != nil {
				t.Fatal(err)
			}

			if got, err := Read(file, int64(len(c.data))); err != nil || string(got) != c.want {
				t.Errorf("Read(%q) = %q, %v, want %q", c.data, got, err, c.want)
			}
		})
	}
}

func TestEndlessInputIsRefused(t *testing.T) {
	const want = "read input: the file is too large: it has more than 4MiB"
	if _, err := ReadStream("input", rand.Reader, MaxSize); !errors.Is(err, ErrTooLarge) || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
