package accesslog

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/trace"
)

// Placeholders for the names that a line must not show.
const (
	privateName = "(private)"
	otherName   = "(other)"
)

// maxPath is the length in bytes of the longest URL path that is logged.
const maxPath = 1 << 10

// line is the log entry of one request. For compatibility, fields may be added, but existing ones
// must keep their meaning.
type line struct {
	Time time.Time `json:"time"` // when the request arrived
	// Client is the name of the token's owner, or else the client's address. The download ledger
	// identifies clients in the same way.
	Client      string  `json:"client"`
	Address     string  `json:"address"`
	Method      string  `json:"method"`
	Path        string  `json:"path"` // raw client input until Config.redact runs
	Module      string  `json:"module,omitempty"`
	Version     string  `json:"version,omitempty"`
	Class       string  `json:"class,omitempty"`
	Status      int     `json:"status"` // 0 if the client disconnected before the answer
	Outcome     string  `json:"outcome,omitempty"`
	Bytes       int64   `json:"bytes"`
	Seconds     float64 `json:"seconds"`
	ID          string  `json:"id,omitempty"`
	Traceparent string  `json:"traceparent,omitempty"`

	Steps map[string]float64 `json:"steps,omitempty"` // in seconds
}

var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

func newLine(r *http.Request, at time.Time) *line {
	ln := &line{Time: at.UTC(), Method: otherName, Traceparent: trace.Traceparent(r.Header)}
	if i := slices.Index(methods, r.Method); i >= 0 {
		ln.Method = methods[i]
	}
	if len(r.URL.Path) <= maxPath {
		// Clone the path, so that the queue does not keep a long request line in memory.
		ln.Path = strings.Clone(mirror.SingleSlashes(r).URL.Path)
	}
	return ln
}

// secondsOf returns the total of each step that took a millisecond or more, by name.
func secondsOf(steps []trace.Step) (seconds map[string]float64) {
	for _, s := range trace.Totals(steps) {
		if s.Took < time.Millisecond {
			break
		}
		if seconds == nil {
			seconds = map[string]float64{}
		}
		seconds[s.Name()] = float64(s.Took.Milliseconds()) / 1e3
	}
	return seconds
}

// RedactPath returns the form of a URL path that a line would have.
func (c *Config) RedactPath(path string) string {
	if path == privateName { // the mirror has hidden it already
		return path
	}

	ln := line{Path: path}
	c.redact(&ln)
	return ln.Path
}

// redact removes names that must not be logged from ln.Path, and fills in ln.Module and ln.Version.
func (c *Config) redact(ln *line) {
	mv, ok := ModuleOf(ln.Path)
	switch {
	case !ok:
		ln.Path = c.routeOf(ln.Path)
	case !c.ShowPrivate && (c.Private.IsHidden(mv.Path) || c.Private.PrimaryMayWithhold(mv.Path) ||
		c.isInUnlisted(mv.Path)):
		ln.Path, ln.Module = privateName, privateName
	default:
		ln.Path, ln.Module, ln.Version = printable.Text(ln.Path), mv.Path, printable.Text(mv.Version)
	}
}

// isInUnlisted reports whether a path or one of its parents is a private module that no configured
// pattern matches; see [Config.IsUnlisted]. The parents matter because "go get" requests a package
// path as if it were a module.
func (c *Config) isInUnlisted(modulePath string) bool {
	// Limit the number of parent paths that we try, because each one costs a catalog read.
	const maxDepth = 16
	elements := strings.SplitN(modulePath, "/", maxDepth)
	for n := len(elements); n > 0; n-- {
		if c.IsUnlisted(strings.Join(elements[:n], "/")) {
			return true
		}
	}
	return false
}

// routeOf returns the entry of c.Routes that matches a URL path. It replaces the rest of the path
// with "...", because that part could be the mistyped name of a private module.
func (c *Config) routeOf(path string) string {
	for _, route := range c.Routes {
		if path == route {
			return route
		}
		if len(route) > 1 && strings.HasSuffix(route, "/") && strings.HasPrefix(path, route) {
			return route + "..."
		}
	}
	return otherName
}

// moduleRoute matches URL paths in which the route is followed by PATH or PATH@VERSION.
var moduleRoute = regexp.MustCompile(
	`^/(?:modules|pkg|src|raw|diff|dependents|refused|prove|sumdb/.+?/lookup)/([^@]+)(?:@([^/]*))?`)

// ModuleOf extracts the module from a decoded URL path. For the URL of a web page, the result may
// be a package path instead.
func ModuleOf(path string) (mv module.Version, ok bool) {
	path = strings.TrimPrefix(path, mirror.UncompressedPrefix)
	if req, err := artifact.ParseRequest(path); err == nil {
		return req.Module, true
	}

	m := moduleRoute.FindStringSubmatch(strings.TrimPrefix(path, artifact.CachedOnlyPrefix))
	if m == nil {
		return mv, false
	}

	mv = module.Version{Path: m[1], Version: m[2]}
	if unescaped, err := module.UnescapePath(mv.Path); err == nil {
		mv.Path = unescaped
	}
	if unescaped, err := module.UnescapeVersion(mv.Version); err == nil {
		mv.Version = unescaped
	}

	return mv, module.CheckPath(mv.Path) == nil
}
