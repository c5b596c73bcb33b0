package login

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/rogpeppe/go-internal/lockedfile"

	"modmirror/mirror/base/textfile"
)

// This file reads and edits netrc files. Every byte outside a login's own entries stays as it is.

// readNetrc returns the text of a netrc file, or "" if there is no such file.
func readNetrc(file string) (string, error) {
	f, err := lockedfile.Open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()

	text, err := textfile.ReadStream(file, f, textfile.MaxSize)
	return string(text), err
}

// editNetrc changes the text of a netrc file, and makes the file private.
//
// It writes in place. A new file would have a new owner under sudo, and a container that has mounted
// the old one would keep the revoked token.
func editNetrc(file string, edit func(text string) string) error {
	text, err := readNetrc(file)
	if err != nil {
		return err
	}
	if edit(text) == text {
		return nil
	}

	f, err := openPrivate(file)
	if err != nil {
		return err
	}
	defer f.Close()

	// Transform holds a lock against other logins. It grows the file before it overwrites a byte, so a
	// full disk leaves the old text.
	err = lockedfile.Transform(file, func(old []byte) ([]byte, error) {
		text, err := textfile.ReadStream(file, bytes.NewReader(old), textfile.MaxSize)
		if err != nil {
			return nil, err
		}
		return []byte(edit(string(text))), nil
	})
	if err != nil {
		return err
	}
	return f.Sync()
}

// openPrivate creates or opens a file for writing, after it has given it the mode 0600.
func openPrivate(file string) (*os.File, error) {
	const private = 0o600

	// This comes first, because a logout must also take its entries out of a read-only file.
	if info, err := os.Stat(file); err == nil && info.Mode().Perm() != private {
		if err := os.Chmod(file, private); err != nil {
			return nil, err
		}
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(file, os.O_WRONLY|os.O_CREATE, private)
}

// netrcEntry is a "machine" entry of a netrc file. It may span lines.
type netrcEntry struct {
	machine, password string
	keywords          []string // the keywords of its fields
	start, end        int      // its place in the text, from "machine" to its last value
}

// netrcElement matches one element of a netrc file: a comment, a macro, a field, or any other word.
// The two groups have the keyword and the value of a field. Some programs write non-standard fields,
// such as "port".
var netrcElement = sync.OnceValue(func() *regexp.Regexp {
	const (
		comment = `#.*`
		macro   = `macdef\s(?s:.*?)(?:\n\r?\n|\z)` // ends at the first empty line
		field   = `(machine|login|password|account|user|port|protocol|region)\s+("[^"\n]*"|\S+)`
		word    = `\S+`
	)
	return regexp.MustCompile(strings.Join([]string{comment, macro, field, word}, "|"))
})

// parseNetrc returns the entries in the text of a netrc file.
//
// People switch off an entry with a # before its first line only. Its other lines do not belong to the
// entry above, so an entry ends at a repeated keyword, and at a comment after its password.
func parseNetrc(text string) (entries []netrcEntry) {
	var open *netrcEntry // the entry that the next field belongs to, or nil
	for _, at := range netrcElement().FindAllStringSubmatchIndex(text, -1) {
		start, end := at[0], at[1]
		var keyword, value string
		if isField := at[2] >= 0; isField {
			keyword, value = text[at[2]:at[3]], strings.Trim(text[at[4]:at[5]], `"`)
		}

		switch {
		case keyword == "machine":
			entries = append(entries, netrcEntry{machine: value, start: start, end: end})
			open = &entries[len(entries)-1]
		case open == nil:
		case text[start] == '#' && open.password == "": // a comment inside the entry
		case keyword == "", slices.Contains(open.keywords, keyword):
			open = nil
		default:
			open.keywords, open.end = append(open.keywords, keyword), end
			if keyword == "password" {
				open.password = value
			}
		}
	}
	return entries
}

// passwordOf returns the password that the go command takes for a machine, or "".
func passwordOf(entries []netrcEntry, machine string) string {
	for _, e := range entries {
		if strings.TrimSuffix(e.machine, "/") == machine && e.password != "" {
			return e.password
		}
	}
	return ""
}

// withoutPassword removes the entries with the given password from the text of a netrc file.
func withoutPassword(text, password string) string {
	const blanks = " \t"

	for _, e := range slices.Backward(parseNetrc(text)) {
		if e.password != password {
			continue
		}

		// If the entry begins a line, its indentation and its line end go too.
		before, after := text[:e.start], strings.TrimLeft(text[e.end:], blanks)
		if above := strings.TrimRight(before, blanks); above == "" || strings.HasSuffix(above, "\n") {
			before, after = above, strings.TrimPrefix(strings.TrimPrefix(after, "\r"), "\n")
		}
		text = before + after
	}
	return text
}
