package sumdb

import (
	"fmt"
	"net/url"
	"strings"

	"golang.org/x/mod/sumdb/note"
)

// knownKeys maps well-known names to keys, as in cmd/go/internal/modfetch/key.go.
var knownKeys = map[string]string{
	"sum.golang.org": publicKey,
}

// aliases expands the alternative host name of a known database to a full GOSUMDB value, as in
// cmd/go/internal/modfetch/sumdb.go. Only the URL differs: the name, key and contents are the same.
var aliases = map[string]string{
	"sum.golang.google.cn": "sum.golang.org https://sum.golang.google.cn",
}

// Spec is a parsed value of GOSUMDB.
type Spec struct {
	Name string // in the form host[/path], such as "sum.golang.org"
	Key  string // the verifier key, in the form name+hash+key
	// URL, if set, is used instead of https://<name>, and proxies are then bypassed. It has no
	// trailing slash, and may contain a password.
	URL string
}

// ParseSpec parses the value of GOSUMDB: a well-known name or a verifier key, and an optional URL
// after a space.
//
//	sum.golang.org
//	sum.golang.google.cn
//	sum.golang.org https://sumdb.example.com
//	example.com/db+1a2b3c4d+AaBb… http://localhost:8080/db
//
// ParseSpec rejects "off". It also rejects a name if any element begins with a dot, or if an
// element after the host is "tile" or "lookup". Errors do not repeat the URL, which may contain a
// password.
func ParseSpec(s string) (Spec, error) {
	if full, ok := aliases[strings.TrimSpace(s)]; ok {
		s = full
	}
	fields := strings.Fields(s)
	if len(fields) == 0 || len(fields) > 2 {
		return Spec{}, fmt.Errorf("checksum database: want a name or key and an optional URL, not %d words", len(fields))
	}

	key := fields[0]
	if strings.Contains(key, "://") {
		return Spec{}, fmt.Errorf("checksum database: want a name or key in front of the URL")
	}
	if k, ok := knownKeys[key]; ok {
		key = k
	}
	v, err := note.NewVerifier(key)
	if err != nil {
		return Spec{}, fmt.Errorf("checksum database %q: neither a known name nor a verifier key name+hash+key: %v",
			key, err)
	}

	spec := Spec{Name: v.Name(), Key: key}
	if !validName(spec.Name) {
		return Spec{}, fmt.Errorf("checksum database %q: the name is not host[/path]", spec.Name)
	}
	if len(fields) == 2 {
		if spec.URL, err = parseBaseURL(fields[1]); err != nil {
			return Spec{}, fmt.Errorf("checksum database %q: %v", spec.Name, err)
		}
	}
	return spec, nil
}

// String formats s as a GOSUMDB value that [ParseSpec] accepts.
func (s Spec) String() string {
	out := s.Key
	if knownKeys[s.Name] == s.Key {
		out = s.Name
	}
	if s.URL != "" {
		out += " " + s.URL
	}
	return out
}

// Direct returns the URL of the database itself.
func (s Spec) Direct() string {
	if s.URL != "" {
		return s.URL
	}
	return "https://" + s.Name
}

// validName reports whether name is host[/path], and safe in URLs and file names. No path element
// may be "tile" or "lookup", or begin with a dot. Otherwise a name such as example.com/tile would
// collide with the URLs and files of the database example.com.
func validName(name string) bool {
	u, err := url.Parse("https://" + name)
	if err != nil || u.Host == "" {
		return false
	}
	onlyHostAndPath := *u == url.URL{Scheme: "https", Host: u.Host, Path: u.Path}
	if !onlyHostAndPath || u.String() != "https://"+name {
		return false
	}

	for i, elem := range strings.Split(name, "/") {
		if elem == "" || elem[0] == '.' || strings.ContainsAny(elem, `\%`) {
			return false
		}
		if i > 0 && (strings.EqualFold(elem, "tile") || strings.EqualFold(elem, "lookup")) {
			return false
		}
	}
	return true
}

func parseBaseURL(s string) (string, error) {
	u, err := url.Parse(s)
	if err != nil {
		return "", fmt.Errorf("malformed URL") // do not wrap err, which could contain a password
	}

	isWeb := (u.Scheme == "https" || u.Scheme == "http") && u.Host != ""
	if !isWeb && u.Scheme != "file" || u.Opaque != "" {
		return "", fmt.Errorf("want an https, http or file URL")
	}
	if u.User != nil && u.Scheme != "https" {
		return "", fmt.Errorf("a URL with a user must be https")
	}
	if u.RawQuery != "" || u.ForceQuery || u.Fragment != "" {
		return "", fmt.Errorf("URL must have no query or fragment")
	}
	return strings.TrimRight(u.String(), "/"), nil
}
