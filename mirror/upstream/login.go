package upstream

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"slices"
	"strings"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
)

// LoginFiles says where the credential for one host of a GOPROXY list is. The zero value has none.
type LoginFiles struct {
	Token    string // a file with a bearer token
	Password string // a file with the password of the user that the host's URL names
	Host     string // the host, with any port; it may be empty if the list has only one
}

// Login is the credential for one origin. A nil *Login has none.
type Login struct {
	origin string
	file   *credential.File
}

// Check returns an error if f does not fit a GOPROXY list. It reads no file.
func (f LoginFiles) Check(goproxy string) error {
	_, err := f.proxyIn(goproxy)
	return err
}

// Open reads the credential for a GOPROXY list. It returns nil if f names no file.
func (f LoginFiles) Open(goproxy string, log *slog.Logger) (*Login, error) {
	u, err := f.proxyIn(goproxy)
	if err != nil {
		return nil, err
	}
	if u == nil {
		return nil, nil
	}

	origin := egress.Origin(u)
	file, err := credential.Open(credential.Files{Token: f.Token, User: u.User.Username(), Password: f.Password}, origin, log)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.flag(), err)
	}
	return &Login{origin: origin, file: file}, nil
}

func (f LoginFiles) flag() string {
	if f.Token != "" {
		return "--upstream-token-file"
	}
	return "--upstream-password-file"
}

// proxyIn returns the URL in a GOPROXY list that gets the credential, or nil if f names no file. Its
// errors contain no user name or password.
func (f LoginFiles) proxyIn(goproxy string) (*url.URL, error) {
	switch {
	case f == LoginFiles{}:
		return nil, nil
	case f.Token == "" && f.Password == "":
		return nil, errors.New("--upstream-login-host needs --upstream-token-file or --upstream-password-file")
	case f.Token != "" && f.Password != "":
		return nil, errors.New("--upstream-token-file and --upstream-password-file: set only one")
	}

	byOrigin := proxiesByOrigin(goproxy)
	origins := slices.Sorted(maps.Keys(byOrigin))
	selected := slices.DeleteFunc(slices.Clone(origins), func(origin string) bool { return !f.selects(origin) })
	switch {
	case len(origins) == 0:
		return nil, fmt.Errorf("%s needs the URL of a module proxy in --upstream", f.flag())
	case len(selected) != 1:
		return nil, fmt.Errorf("%s is for one host: set --upstream-login-host to one of %s",
			f.flag(), strings.Join(origins, ", "))
	}

	u := byOrigin[selected[0]]
	_, hasPassword := u.User.Password()
	switch {
	case hasPassword:
		return nil, fmt.Errorf("%s: the URL of %s has a password too; delete that", f.flag(), u.Host)
	case f.Password != "" && u.User.Username() == "":
		return nil, fmt.Errorf("%s needs a user name in --upstream, as in %s://USER@%s", f.flag(), u.Scheme, u.Host)
	case u.Scheme == "http" && !isLoopbackHost(u.Hostname()):
		return nil, fmt.Errorf("%s: http://%s would get the credential unencrypted; use https", f.flag(), u.Host)
	}
	return u, nil
}

// selects reports whether f.Host is empty, or names an origin with or without its scheme.
func (f LoginFiles) selects(origin string) bool {
	scheme, _, _ := strings.Cut(origin, "://")
	host := strings.TrimPrefix(f.Host, scheme+"://")
	return f.Host == "" || egress.Origin(&url.URL{Scheme: scheme, Host: strings.TrimSuffix(host, "/")}) == origin
}

// proxiesByOrigin returns the first URL of each host in a GOPROXY list. [Parse] reports malformed entries.
func proxiesByOrigin(goproxy string) map[string]*url.URL {
	byOrigin := map[string]*url.URL{}
	for raw := range strings.FieldsFuncSeq(goproxy, func(r rune) bool { return r == ',' || r == '|' }) {
		u, err := url.Parse(withScheme(strings.TrimSpace(raw)))
		if err != nil {
			continue
		}
		if origin := egress.Origin(u); origin != "" && byOrigin[origin] == nil {
			byOrigin[origin] = u
		}
	}
	return byOrigin
}

// newPublicSource is like newSource, and gives the source [Config.Login] if that is for its origin. A
// password in the URL takes precedence.
func newPublicSource(raw string, c Config, n *network) (source, error) {
	src, err := newSource(raw, c, n)
	if err != nil {
		return nil, err
	}

	if s, ok := src.(*httpSource); ok && c.Login != nil {
		if egress.Origin(s.base) == c.Login.origin && s.credential().Secret() == "" {
			s.login = c.Login.file.Login
		}
	}
	return src, nil
}
