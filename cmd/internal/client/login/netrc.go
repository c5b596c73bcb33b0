package login

import (
	"errors"
	"fmt"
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
	return homeNetrc()
}

func homeNetrc() (string, error) {
	home, err := os.UserHomeDir()
	dotted, legacy := filepath.Join(home, ".netrc"), filepath.Join(home, "_netrc")
	if runtime.GOOS == "windows" && (exists(legacy) || !exists(dotted)) {
		return legacy, err
	}
	return dotted, err
}

// NeedsHelperToo reports whether some go commands may not find a token in netrc. NETRC is often set
// only in a shell, so that an editor lacks it, and Hugo hides it. earlier is the login to renew, or nil.
func NeedsHelperToo(earlier *Login) bool {
	if earlier != nil && earlier.AlsoHelper {
		return true // this renewal may run in the environment that lacks NETRC
	}

	// If these fail, so does setNetrc.
	file, _ := NetrcFile()
	file, _ = filepath.Abs(file)
	usual, _ := homeNetrc()

	hasChosenFile := earlier != nil && earlier.Netrc && earlier.NetrcFile == file
	return file != usual && !hasChosenFile
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// setNetrc adds an entry for each name of l at the top of the netrc file, because the first match
// wins. Existing entries for these hosts are kept, and take effect again after a logout.
//
// If withPath is set, an entry includes the mirror's path prefix, which requires Go 1.24 or later.
// Such an entry does not override the credentials for other services on the same host.
func (s *State) setNetrc(l *Login, withPath bool) error {
	file, err := NetrcFile()
	if err != nil {
		return err
	}
	if file, err = filepath.Abs(file); err != nil {
		return err
	}
	if err := checkReplaceable(file); err != nil {
		return err
	}

	var entries []string
	for _, name := range l.Names() {
		_, machine, _ := strings.Cut(name, "://")
		if !withPath {
			machine, _, _ = strings.Cut(machine, "/")
		}
		entries = append(entries, "machine "+machine+" login modmirror password "+l.Token)
	}

	isNew := !exists(file)
	err = editNetrc(file, func(text string) string {
		newline := "\n"
		if strings.Contains(text, "\r\n") {
			newline = "\r\n"
		}
		return strings.Join(entries, newline) + newline + withoutPassword(text, l.Token)
	})
	if err != nil {
		return err
	}

	l.NetrcFile = file
	if isNew {
		s.Created = union(s.Created, []string{file})
	}
	return nil
}

// checkReplaceable refuses the files that a rename would replace against the user's will, such as
// /dev/null, or a link into a volume that is not mounted.
func checkReplaceable(file string) error {
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	info, err := os.Stat(file)
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", file)
	case info.Mode().Perm()&0o200 == 0:
		return fmt.Errorf("%s is read-only", file)
	}
	return nil
}

// unsetNetrc removes the entries that setNetrc wrote, unless the user has changed their password.
func (s *State) unsetNetrc(l *Login) (err error) {
	if !l.Netrc {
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
