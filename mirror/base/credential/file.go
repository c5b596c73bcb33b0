package credential

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"sync"

	"modmirror/mirror/base/textfile"
)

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

// maxFileSize is the maximum size of a credential file, in bytes.
const maxFileSize = 1 << 20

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

// Login rereads the file and returns its credential. If the file is unusable, Login returns the
// last valid credential.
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
		f.login = login
		f.loggedErr = ""
	case err.Error() != f.loggedErr:
		f.loggedErr = err.Error()
		f.log.Warn("a credential cannot be read; the previous one stays in use", "file", f.Name(), "err", err)
	}
	return f.login
}

// read returns the credential for a source. Its errors never include the file's contents.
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

// readText returns a file's text with leading and trailing white space removed.
func readText(name string) (string, error) {
	data, err := textfile.Read(name, maxFileSize)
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
