// Package credential reads the mirror's credentials for its sources. Each is in a file:
//
//	token     only the token; sent as "Authorization: Bearer …"
//	password  the password of a configured user; sent as "Authorization: Basic …"
//	netrc     "machine proxy.example.com login ci password …"; sent as Basic too
//
// White space around a token or password is ignored. Any length and characters are accepted.
//
// Each request to a source reads the file again, which takes microseconds. So a new credential
// needs no restart. If the file is missing, empty or half written, the last credential stays in
// use.
//
// A [Login] prints as "(secret)" with every verb, so it cannot leak into a log or an error.
package credential

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"

	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/textfile"
)

// Login is a credential for a source. It is comparable. The zero Login means no credential.
type Login struct {
	user, secret string
	bearer       bool
	// swapped makes ForGit send the token as a bearer token instead of a password, or vice versa.
	swapped bool
}

// Basic returns the Login of a user with a password.
func Basic(user, password string) Login { return Login{user: user, secret: password} }

// Bearer returns the Login of a token.
func Bearer(token string) Login { return Login{secret: token, bearer: true} }

// Secret returns the token or the password.
func (l Login) Secret() string { return l.secret }

// IsZero reports whether l is the zero Login.
func (l Login) IsZero() bool { return l == Login{} }

// Authorization returns the value of the Authorization header (RFC 7617, RFC 6750).
func (l Login) Authorization() string {
	if l.bearer {
		return "Bearer " + l.secret
	}
	return "Basic " + l.basic()
}

// ForGit returns the Authorization header for a git server, or "" for the zero Login. A token is
// normally sent as a password, which most servers accept with any user name. Bitbucket Data Center
// accepts project and repository tokens only as bearer tokens, so a token with its prefix "BBDC-"
// is sent that way.
func (l Login) ForGit() string {
	switch {
	case l.IsZero():
		return ""
	case l.bearer && strings.HasPrefix(l.secret, "BBDC-") != l.swapped:
		return l.Authorization()
	case l.bearer:
		l.user = "x-access-token"
	}
	return "Basic " + l.basic()
}

// Swapped returns a copy of l. If swap is true, [Login.ForGit] sends its token the other way: as a
// bearer token in place of a password, or the reverse. It has no effect on a user's password.
func (l Login) Swapped(swap bool) Login {
	l.swapped = swap && l.bearer
	return l
}

// IsSwapped reports whether [Login.Swapped] has changed how the token is sent to git servers.
func (l Login) IsSwapped() bool { return l.swapped }

func (l Login) basic() string {
	return base64.StdEncoding.EncodeToString([]byte(l.user + ":" + l.secret))
}

// Format implements [fmt.Formatter].
func (Login) Format(s fmt.State, _ rune) { io.WriteString(s, "(secret)") }

// AppearsIn reports whether text contains the secret, plain or encoded for a header or URL. The user name
// can count too, because some hosts put the token there.
func (l Login) AppearsIn(text string) bool {
	if l.IsZero() {
		return false
	}

	secret := l.secret
	if secret == "" {
		secret = l.user
	}

	forms := []string{
		secret, url.QueryEscape(secret), url.PathEscape(secret),
		l.basic(), strings.TrimPrefix(l.ForGit(), "Basic "),
	}
	return slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(text, form) })
}

// Files specifies where a credential is stored. Token, Password and Netrc are file paths, and only
// one of them may be set.
type Files struct {
	Token    string
	User     string // the user name to send with the password
	Password string
	Netrc    string
}

// Name returns the path of the file, or "" if none is set.
func (f Files) Name() string { return f.Token + f.Password + f.Netrc }

// maxFile is the maximum size of a credential file, in bytes.
const maxFile = 1 << 20

// File provides the credential for one host by reading it from a file.
type File struct {
	files Files
	url   string // the URL or host of the source
	log   *slog.Logger

	mu        sync.Mutex
	login     Login  // guarded by mu; the last good credential
	loggedErr string // guarded by mu; the error that was logged last
}

// Open reads a credential. The source is a URL or a host, and selects the entry in a netrc file.
// The logger may be nil.
func Open(f Files, source string, log *slog.Logger) (*File, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}

	login, err := f.read(source, log)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Name(), err)
	}
	return &File{files: f, url: source, log: log, login: login}, nil
}

// Name returns the path of the file.
func (f *File) Name() string { return f.files.Name() }

// Login returns the credential in the file, or the last good one if the file is unusable.
func (f *File) Login() Login {
	// Discard warnings about the file's contents, because Open has already logged them.
	login, err := f.files.read(f.url, slog.New(slog.DiscardHandler))

	f.mu.Lock()
	defer f.mu.Unlock()

	switch {
	case err == nil:
		if login != f.login {
			f.log.Info("a credential has changed and was read again", "file", f.Name())
		}
		f.login, f.loggedErr = login, ""
	case err.Error() != f.loggedErr:
		f.loggedErr = err.Error()
		f.log.Warn("a credential cannot be read; the one read before stays in use", "file", f.Name(), "err", err)
	}
	return f.login
}

// read returns the credential for a source. Its errors never quote the file.
func (f Files) read(source string, log *slog.Logger) (Login, error) {
	text, err := readText(f.Name())
	if err != nil {
		return Login{}, err
	}

	if f.Netrc != "" {
		return netrcLogin(text, source, log.With("file", f.Netrc))
	}
	if strings.ContainsAny(text, "\r\n") {
		return Login{}, errors.New("it has several lines: write nothing but the token or password")
	}
	if f.Token != "" {
		return Bearer(text), nil
	}
	return Basic(f.User, text), nil
}

// readText returns the text of a file without the space around it.
func readText(name string) (string, error) {
	file, err := os.Open(name)
	if err != nil {
		return "", withoutPath(err)
	}
	defer file.Close()

	data, err := bounded.ReadAll(file, maxFile)
	if bounded.IsTooLarge(err) {
		return "", fmt.Errorf("it has more than %d bytes", maxFile)
	}
	if err != nil {
		return "", withoutPath(err)
	}

	text, err := textfile.Decode(data)
	if err != nil {
		return "", errors.New("it is not text in UTF-8 or UTF-16")
	}
	text = strings.TrimSpace(text)
	if text == "" {
		return "", errors.New("it is empty")
	}
	return text, nil
}

// withoutPath removes the path from a file error, because the caller names the file itself.
func withoutPath(err error) error {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		return p.Err
	}
	return err
}
