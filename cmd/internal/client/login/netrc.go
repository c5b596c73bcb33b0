package login

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"modmirror/mirror/base/textfile"
)

// NetrcFile returns the netrc file that the go command reads.
func NetrcFile() (string, error) {
	if file := os.Getenv("NETRC"); file != "" {
		return file, nil
	}
	home, err := os.UserHomeDir()
	dotted, legacy := filepath.Join(home, ".netrc"), filepath.Join(home, "_netrc")
	if runtime.GOOS == "windows" && (exists(legacy) || !exists(dotted)) {
		return legacy, err
	}
	return dotted, err
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// SetNetrc replaces the entries for the mirror's host with one for l, and keeps the rest of the file.
// The entry comes first, because the go command stops reading at "default".
func (l *Login) SetNetrc() error {
	return l.editNetrc(func(text, host string) string {
		newline := "\n"
		if strings.Contains(text, "\r\n") {
			newline = "\r\n"
		}
		return "machine " + host + " login modmirror password " + l.Token + newline + withoutMachine(text, host, "")
	})
}

// UnsetNetrc removes the entry that SetNetrc wrote, unless the user has changed its password.
func (l *Login) UnsetNetrc() error {
	return l.editNetrc(func(text, host string) string { return withoutMachine(text, host, l.Token) })
}

func (l *Login) editNetrc(edit func(text, host string) string) error {
	u, err := url.Parse(l.URL)
	if err != nil {
		return err
	}
	file, err := NetrcFile()
	if err != nil {
		return err
	}
	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	old, err := textfile.Decode(b)
	if err != nil {
		old = string(b) // in another encoding, such as Latin-1: its bytes stay
	}
	if text := edit(old, u.Host); text != old {
		return writePrivate(file, []byte(text))
	}
	return nil
}

// netrcElement matches a comment, a macro, an entry, or another word. An entry may span lines. Its
// groups are the host and the fields. Some programs write fields that the format lacks, such as port.
var netrcElement = regexp.MustCompile(`#.*|macdef\s(?s:.*?)(?:\n\r?\n|\z)|` +
	`[ \t]*machine\s+(\S+)((?:(?:\s|#.*\n)+(?:login|password|account|user|port|protocol|region)\s+(?:"[^"\n]*"|\S+))*)[ \t]*\r?\n?|` +
	`(?:login|password|account)\s+\S+|\S+`)

// withoutMachine returns text without the entries of a host that contain password.
func withoutMachine(text, host, password string) string {
	return netrcElement.ReplaceAllStringFunc(text, func(element string) string {
		m := netrcElement.FindStringSubmatch(element)
		if !strings.EqualFold(m[1], host) || !strings.Contains(m[2], password) {
			return element
		}
		return ""
	})
}
