package textfile

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadReturnsUTF8(t *testing.T) {
	for name, c := range map[string]struct{ data, want string }{
		"UTF-8":                {"aä\n", "aä\n"},
		"Notepad":              {"\ufeffaä\r\n", "aä\r\n"},
		"PowerShell":           {"\xff\xfea\x00\xe4\x00\n\x00", "aä\n"},
		"big-endian UTF-16":    {"\xfe\xff\x00a\x00\xe4", "aä"},
		"only a mark":          {"\xff\xfe", ""},
		"Latin-1 is unchanged": {"a\xe4", "a\xe4"},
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

func TestOtherEncodingsAreNamed(t *testing.T) {
	for name, data := range map[string]string{
		"UTF-16LE without a mark": "a\x00b\x00",
		"UTF-16BE without a mark": "\x00a\x00b",
		"UTF-32LE":                "\xff\xfe\x00\x00a\x00\x00\x00",
		"UTF-32BE":                "\x00\x00\xfe\xff\x00\x00\x00a",
	} {
		if _, err := ReadStream("input", strings.NewReader(data), MaxSize); !errors.Is(err, errEncoding) {
			t.Errorf("%s: ReadStream returns %v, want %v", name, err, errEncoding)
		}
		if _, err := Decode([]byte(data)); !errors.Is(err, errEncoding) {
			t.Errorf("%s: Decode returns %v, want %v", name, err, errEncoding)
		}
	}
}

func TestEndlessInputIsRefused(t *testing.T) {
	const want = "read input: the file is too large: it has more than 4MiB"
	if _, err := ReadStream("input", rand.Reader, MaxSize); !errors.Is(err, ErrTooLarge) || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
