package login

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"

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

// setNetrc adds an entry for l at the top of the netrc file, because the first match wins. Existing
// entries for the host are kept, and take effect again after a logout.
//
// If withPath is set, the entry includes the mirror's path prefix, which requires Go 1.24 or later.
// Such an entry does not override the credentials for other services on the same host.
func (s *State) setNetrc(l *Login, withPath bool) (err error) {
	if l.NetrcFile, err = NetrcFile(); err != nil {
		return err
	}
	if l.NetrcFile, err = filepath.Abs(l.NetrcFile); err != nil {
		return err
	}
	if !exists(l.NetrcFile) {
		s.Created = union(s.Created, []string{l.NetrcFile})
	}

	_, machine, _ := strings.Cut(l.URL, "://")
	if !withPath {
		machine, _, _ = strings.Cut(machine, "/")
	}

	return editNetrc(l.NetrcFile, func(text string) string {
		newline := "\n"
		if strings.Contains(text, "\r\n") {
			newline = "\r\n"
		}
		return "machine " + machine + " login modmirror password " + l.Token + newline + withoutPassword(text, l.Token)
	})
}

// unsetNetrc removes the entry that setNetrc wrote, unless the user has changed its password. l may
// be nil.
func (s *State) unsetNetrc(l *Login) (err error) {
	if l == nil || !l.Netrc {
		return nil
	}

	file := l.NetrcFile
	if file == "" {
		if file, err = NetrcFile(); err != nil {
			return err
		}
	}
	if err := editNetrc(file, func(text string) string { return withoutPassword(text, l.Token) }); err != nil {
		return err
	}

	if info, err := os.Lstat(file); err == nil && info.Size() == 0 && slices.Contains(s.Created, file) {
		return os.Remove(file)
	}
	return nil
}

func editNetrc(file string, edit func(text string) string) error {
	b, err := textfile.Read(file, textfile.MaxSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	old := string(b)
	if text := edit(old); text != old {
		return writePrivate(file, []byte(text))
	}
	return nil
}

// netrcElement matches one element of a netrc file: a comment, a macro, a "machine" entry, or any
// other word. An entry may span lines. The capture group contains its fields, including
// non-standard ones such as "port", which some programs write.
var netrcElement = sync.OnceValue(func() *regexp.Regexp {
	const (
		comment    = `#.*`
		macro      = `macdef\s(?s:.*?)(?:\n\r?\n|\z)` // ends at the first empty line
		separator  = `(?:\s|#.*\n)+`
		field      = `(?:login|password|account|user|port|protocol|region)\s+(?:"[^"\n]*"|\S+)`
		entry      = `[ \t]*machine\s+\S+((?:` + separator + field + `)*)[ \t]*\r?\n?`
		otherField = `(?:login|password|account)\s+\S+` // outside a "machine" entry
		word       = `\S+`
	)
	return regexp.MustCompile(strings.Join([]string{comment, macro, entry, otherField, word}, "|"))
})

// withoutPassword removes the entries with the given password from the text of a netrc file.
func withoutPassword(text, password string) string {
	return netrcElement().ReplaceAllStringFunc(text, func(element string) string {
		m := netrcElement().FindStringSubmatch(element)
		if !slices.Contains(strings.Fields(m[1]), password) {
			return element
		}
		return ""
	})
}
