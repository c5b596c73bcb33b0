package artifact

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/hostname"
)

// Op is the type of a [Request].
type Op uint8

// The requests of the GOPROXY protocol (go.dev/ref/mod#goproxy-protocol).
const (
	OpList     Op = iota + 1 // /@v/list: the versions of a module
	OpLatest                 // /@latest: the version to use if the list is empty
	OpArtifact               // /@v/V.info, .mod or .zip: an immutable file of canonical version V
	OpQuery                  // /@v/Q.info: resolves a query Q, such as a branch, to a version
)

// Request is a request of the GOPROXY protocol.
type Request struct {
	Op           Op
	Module       module.Version // the version is empty for OpList and OpLatest, a query for OpQuery
	Kind         Kind           // the requested artifact, if Op is OpArtifact
	CachedOnly   bool           // answer from stored data, never fetch
	OnlyHeld     bool           // with CachedOnly: a list or @latest has only versions whose zips are stored
	OnlyRecorded bool           // a list has only versions whose go.mod is stored
	Tagged       bool           // the caller only reads git tags: store none, and answer OpLatest with the highest
	Async        bool           // the caller needs only the bytes, so a node may commit them later
	ForGo        bool           // see [Question.ForGo]
}

// Question returns what a source is asked for r, which must not be for an artifact.
func (r Request) Question() Question { return Question{Op: r.Op, Module: r.Module, ForGo: r.ForGo} }

// Answer is the upstream's answer to a list, @latest or query, as one node passes it to another.
type Answer struct {
	// Body is the response body. If it is a version list, it does not include stored versions that
	// the upstream did not list.
	Body []byte
	// Age is the time since the upstream responded. It is a duration so that clock skew between
	// nodes does not matter.
	Age       time.Duration
	Staleness Staleness // Fresh or Relayed
	From      string    // the name of the peer, for messages; QueryForPeer leaves it empty
}

// Hint tells a peer about a client's request for a public module, so that the peer can prefetch.
type Hint struct {
	Client string `json:"client"`
	Path   string `json:"path"` // see [Request.Path]
}

// maxPath is the maximum length of a request path in bytes.
const maxPath = 2 << 10

// CachedOnlyPrefix is the path prefix of requests that must not cause a fetch.
const CachedOnlyPrefix = "/cached-only"

// Request headers with which other mirrors and "modmirror warm" extend the GOPROXY protocol.
const (
	// TaggedHeader sets [Request.Tagged] for a list or @latest. An edge requests the newest commit
	// separately if a client needs it.
	TaggedHeader = "Modmirror-Tagged"
	// QueryHeader asks a mirror to resolve the version in a request for a private .info file without
	// storing it. An edge sends it with queries, whose answers it does not store either. For a
	// public version, the rules are those for a query, so an edge can learn whether the zip is refused.
	QueryHeader = "Modmirror-Query"
	// NotesHeader asks a mirror to add the [ListNotes] to the list of a private module.
	NotesHeader = "Modmirror-Notes"
)

// FetchDisabled reports whether the request's Disable-Module-Fetch header is true. Such a client
// wants a response from stored data only.
func FetchDisabled(r *http.Request) bool {
	v := r.Header["Disable-Module-Fetch"]
	if len(v) == 0 {
		return false
	}
	disabled, _ := strconv.ParseBool(v[0])
	return disabled
}

// ParseRequest parses the escaped path of a URL ([net/url.URL.EscapedPath]), such as
//
//	/github.com/!burnt!sushi/toml/@v/v0.3.1.zip
//
// "!" may be written as "%21", as the go command does, and "+" stands for itself. The module path
// ends at the last "/@v/". An error matches [ErrBadRequest] if the path is malformed, and
// [io/fs.ErrNotExist] if nothing can exist there, such as the zip of a branch. Both errors depend
// only on the syntax of the path, so they do not show whether a module exists.
func ParseRequest(escapedPath string) (Request, error) {
	p, err := DecodePath(escapedPath)
	if err != nil {
		return Request{}, err
	}

	var req Request
	if strings.HasPrefix(p, CachedOnlyPrefix+"/") {
		req.CachedOnly = true
		p = p[len(CachedOnlyPrefix):]
	}

	if mod, ok := strings.CutSuffix(p, "/@latest"); ok {
		req.Op = OpLatest
		if req.Module.Path, err = ParseModulePath(mod); err != nil {
			return Request{}, err
		}
		return req, nil
	}

	mod, file, ok := strings.CutLast(p, "/@v/")
	if !ok {
		return Request{}, NotExist("there is no page %q here, and no module path without /@v/ or /@latest", p)
	}
	if req.Module.Path, err = ParseModulePath(mod); err != nil {
		return Request{}, err
	}
	if err := req.parseFile(file); err != nil {
		return Request{}, err
	}
	return req, nil
}

// parseFile parses the file name after "/@v/" into r.
func (r *Request) parseFile(file string) error {
	if file == "list" {
		r.Op = OpList
		return nil
	}

	escaped, extension, _ := strings.CutLast(file, ".")
	switch extension {
	case "info":
		r.Kind = Info
	case "mod":
		r.Kind = Mod
	case "zip":
		r.Kind = Zip
	default:
		return NotExist("%q is not list, .info, .mod or .zip", file)
	}

	if c := firstUpper(escaped); c != 0 {
		return NotExist("version %q is not escaped: write !%c for %c", escaped, unicode.ToLower(rune(c)), c)
	}
	version, err := module.UnescapeVersion(escaped)
	if err != nil || strings.HasPrefix(version, "-") {
		return BadRequest("%q is not an escaped version", escaped)
	}

	r.Module.Version = version
	if IsCanonical(r.Module) {
		r.Op = OpArtifact
		return nil
	}

	if r.Kind != Info {
		return NotExist("version %q is not canonical for %s: only its .info can be requested", version, r.Module.Path)
	}
	switch version {
	case "latest", "upgrade", "patch": // the go command resolves these from list and @latest
		return NotExist("the query %q is resolved by the client", version)
	}

	r.Op = OpQuery
	r.Kind = 0 // only OpArtifact has a kind
	return nil
}

// Validate checks a request received from a peer. It returns an error unless r round-trips through
// its URL path, that is, unless a client could have sent it.
func (r Request) Validate() error {
	if again, err := ParseRequest(r.Path()); err != nil || again != r {
		return BadRequest("%q at %q is not a valid request", r.Module.Path, r.Module.Version)
	}
	return nil
}

// Path returns the canonical escaped path of r.
func (r Request) Path() string {
	path, err := module.EscapePath(r.Module.Path)
	if err != nil {
		return ""
	}
	if r.CachedOnly {
		path = CachedOnlyPrefix[1:] + "/" + path
	}

	switch r.Op {
	case OpList:
		return "/" + path + "/@v/list"
	case OpLatest:
		return "/" + path + "/@latest"
	}

	version, err := module.EscapeVersion(r.Module.Version)
	if err != nil {
		return ""
	}

	kind := r.Kind
	if r.Op == OpQuery {
		kind = Info
	}
	if strings.Contains(version, "%") {
		version = url.PathEscape(version)
	}

	return "/" + path + "/@v/" + version + "." + kind.String()
}

// DecodePath undoes percent encoding. It rejects encoded slashes, control characters and dot
// elements. A path is decoded only once, so the string that is validated here is the one that
// reaches the file system or the upstream.
func DecodePath(escaped string) (string, error) {
	if len(escaped) > maxPath {
		return "", BadRequest("path of %d bytes is longer than %d", len(escaped), maxPath)
	}

	p := escaped
	if strings.IndexByte(escaped, '%') >= 0 {
		for _, slash := range [...]string{"%2f", "%2F", "%5c", "%5C"} {
			if strings.Contains(escaped, slash) {
				return "", BadRequest("path %q has an encoded slash", escaped)
			}
		}

		var err error
		if p, err = url.PathUnescape(escaped); err != nil {
			return "", BadRequest("path %q is not properly encoded", escaped)
		}
	}

	for i := range len(p) {
		if c := p[i]; c < ' ' || c == 0x7f || c == '\\' {
			return "", BadRequest("path %q has a control character or a backslash", p)
		}
	}
	if !utf8.ValidString(p) {
		return "", BadRequest("path %q is not UTF-8", p)
	}
	if len(p) == 0 || p[0] != '/' {
		return "", BadRequest("path %q does not begin with a slash", p)
	}

	for elem := range strings.SplitSeq(p[1:], "/") {
		if elem == "" || elem == "." || elem == ".." {
			return "", BadRequest("path %q is not clean", p)
		}
	}

	return p, nil
}

// ParseModulePath parses an escaped module path with a leading slash. Its first element may be an IP
// address, so the caller must ask the guard before it uses a source.
func ParseModulePath(p string) (string, error) {
	if len(p) < 2 {
		return "", BadRequest("path lacks a module path")
	}

	p = p[1:]
	if c := firstUpper(p); c != 0 {
		return "", NotExist("module path %q is not escaped: write !%c for %c", p, unicode.ToLower(rune(c)), c)
	}
	path, err := module.UnescapePath(p)
	if err != nil {
		return "", BadRequest("%q is not an escaped module path", p)
	}
	return path, nil
}

// HasPublicHost reports whether the first element of a valid module path looks like a public host
// name.
func HasPublicHost(path string) bool {
	host, _, _ := strings.Cut(path, "/")
	return hostname.IsPublic(host)
}

// IsCanonical reports whether m.Version is canonical and agrees with the major version suffix of
// m.Path, which must be a valid path. Only such versions have artifacts.
func IsCanonical(m module.Version) bool {
	if module.CanonicalVersion(m.Version) != m.Version {
		return false
	}
	_, major, ok := module.SplitPathVersion(m.Path)
	return ok && module.CheckPathMajor(m.Version, major) == nil
}

// firstUpper returns the first upper-case letter of s, or 0.
func firstUpper(s string) byte {
	for i := range len(s) {
		if c := s[i]; 'A' <= c && c <= 'Z' {
			return c
		}
	}
	return 0
}

// BadRequest formats an error that matches [ErrBadRequest].
func BadRequest(format string, args ...any) error {
	return fmt.Errorf(format+": %w", append(args, ErrBadRequest)...)
}

// NotExist formats an error that matches [io/fs.ErrNotExist].
func NotExist(format string, args ...any) error {
	return fmt.Errorf(format+": %w", append(args, fs.ErrNotExist)...)
}
