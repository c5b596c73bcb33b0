package config

import (
	"fmt"
	"slices"
	"strings"
)

// Prefixes are additional URL paths under which the mirror is served. They let clients keep their
// GOPROXY setting after a migration from another product. For example, with the prefix
// /repository/go, a request for /repository/go/rsc.io/quote/@v/list is handled as
// /rsc.io/quote/@v/list.
//
// The list is sorted longest first. Each prefix has a leading slash and no trailing slash.
type Prefixes []string

// endpoints lists the first path element of each of the mirror's HTTP routes. A test checks that
// the list is complete. It omits api, artifactory, upload and dl, which are valid prefixes. For
// example, the downloads are then at /dl/dl/.
var endpoints = strings.Fields(`account admin assets cached-only dependents device diff events health healthz index
	manual metrics modules pkg prove raw readyz refused requests search signin signout src status sumdb uncompressed
	v1 vulndb warm webhook who`)

// plainPath matches a path that needs no escaping, and contains no "." or ".." element.
var plainPath = LazyRegexp(`^(/[\w~-][\w.~-]*)+$`)

// ParsePrefixes parses paths such as /repository/go. Slashes at both ends are optional. It refuses
// a prefix that could hide a module or a route.
func ParsePrefixes(paths []string) (Prefixes, error) {
	var list Prefixes
	for _, given := range paths {
		p := "/" + strings.Trim(strings.TrimSpace(given), "/")
		first, _, _ := strings.Cut(p[1:], "/")
		switch {
		case p == "/": // the root path is always served
			continue
		case !plainPath().MatchString(p):
			return nil, fmt.Errorf("%q is not a path of letters, digits and -._~; give the part of the URL after the host, such as /repository/go",
				given)
		case strings.Contains(first, "."):
			return nil, fmt.Errorf("%q would hide the modules of %s; give the part of the URL after the host, or remove this prefix in a reverse proxy",
				given, first)
		case slices.Contains(endpoints, first):
			return nil, fmt.Errorf("%q would hide the endpoint /%s; remove this prefix in a reverse proxy",
				given, first)
		}
		list = append(list, p)
	}

	slices.SortFunc(list, func(a, b string) int { return len(b) - len(a) })
	return list, nil
}
