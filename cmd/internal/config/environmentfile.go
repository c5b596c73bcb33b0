package config

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"modmirror/mirror/base/textfile"
)

// EnvironmentName is the file beside [Unit.Config] from which systemd sets the service's variables.
const EnvironmentName = "environment"

var (
	// assignment matches NAME=value at the start of a text. The value has quoted parts, and then a
	// rest in which quotes have no meaning. Quotes and backslashes can continue it on the next line.
	assignment = LazyRegexp(`(?s)\A([A-Za-z_]\w*)[ \t]*=[ \t]*` +
		`((?:(?:'[^']*'|"(?:\\.|[^"\\])*")[ \t]*)*)((?:\\.|[^\\\n])*)`)
	quotedPart   = LazyRegexp(`(?s)'([^']*)'|"((?:\\.|[^"\\])*)"`)
	quotedEscape = LazyRegexp("\\\\(?:\n|([\"\\\\`$]))")
	plainEscape  = LazyRegexp(`\\(?:\n|(.))`)
)

// ParseEnvironment reads a file as systemd does for EnvironmentFile=; see systemd.exec(5). Like
// systemd, it skips a line that sets no variable. The error then names the first such line, but
// does not quote it, because it may have a password.
func ParseEnvironment(text string) (variables map[string]string, err error) {
	variables = map[string]string{}
	for rest := text; strings.TrimSpace(rest) != ""; {
		rest = strings.TrimLeft(rest, " \t\r\n")
		m := assignment().FindStringSubmatch(rest)

		hasOpenQuote := m != nil && strings.IndexAny(m[3], `'"`) == 0
		if m != nil && !hasOpenQuote {
			variables[m[1]] = unquoteVariable(m[2], m[3])
			rest = rest[len(m[0]):]
			continue
		}

		isComment := rest[0] == '#' || rest[0] == ';'
		if !isComment && err == nil {
			line := 1 + strings.Count(text[:len(text)-len(rest)], "\n")
			err = fmt.Errorf("line %d sets no variable: write NAME=value, without export, and close each quote", line)
		}
		_, rest, _ = strings.Cut(rest, "\n")
	}
	return variables, err
}

func unquoteVariable(quoted, plain string) (value string) {
	for _, part := range quotedPart().FindAllStringSubmatch(quoted, -1) {
		value += part[1] + quotedEscape().ReplaceAllString(part[2], "$1")
	}
	return value + plainEscape().ReplaceAllString(strings.TrimRight(plain, " \t\r"), "$1")
}

// Environment returns the variables that the next start of the service gets from its file.
func (u Unit) Environment() (map[string]string, error) {
	data, err := textfile.Read(filepath.Join(filepath.Dir(u.Config), EnvironmentName), textfile.MaxSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	variables, _ := ParseEnvironment(string(data)) // systemd skips a wrong line too
	return variables, nil
}

// environmentFingerprint changes if the service needs a restart for its variables, or for the CA
// files among its settings that they name.
func (u Unit) environmentFingerprint() string {
	variables, err := u.Environment()
	if err != nil { // systemd can read a file that the service cannot
		return ""
	}

	digest := sha256.New()
	fmt.Fprintf(digest, "%q", variables)
	for _, name := range []string{"SSL_CERT_FILE", "AWS_CA_BUNDLE"} {
		if file := variables[name]; filepath.Dir(file) == filepath.Dir(u.Config) {
			data, _ := textfile.Read(file, textfile.MaxSize) // a missing file counts as empty
			digest.Write(data)
		}
	}
	return fmt.Sprintf("%x", digest.Sum(nil))
}

// WasEditedAfter reports whether "systemctl edit" has changed the unit after the given time.
func (u Unit) WasEditedAfter(t time.Time) bool {
	dropIns, _ := filepath.Glob(filepath.Join(u.Units, Service+".service.d", "*.conf")) // the pattern is valid
	for _, file := range append(dropIns, filepath.Join(u.Units, Service+".service")) {
		if info, err := os.Stat(file); err == nil && info.ModTime().After(t) {
			return true
		}
	}
	return false
}
