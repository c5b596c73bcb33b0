package layout

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// standardLibrary lists the top-level directories of the standard library.
var standardLibrary = strings.Fields(`archive bufio builtin bytes cmp compress container context crypto database debug embed
	encoding errors expvar flag fmt go hash html image index io iter log maps math mime net os path plugin reflect regexp
	runtime slices sort strconv strings structs sync syscall testing text time unicode unique unsafe uuid weak`)

// IsStandard reports whether an import path belongs to the standard library.
func IsStandard(importPath string) bool {
	top, _, _ := strings.Cut(importPath, "/")
	return slices.Contains(standardLibrary, top)
}

// outsidePath matches paths that are safe to put in a link to an external site. It allows no dot
// before the "@". Every module path contains a dot, so the name of a private module cannot match
// and leak to that site.
var outsidePath = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[\w/-]{1,100}(@[\w.]{1,20}[\w/]{0,100})?$`)
})

// OutsideURL returns the pkg.go.dev URL for a path that belongs to no module, such as "net/http".
// For other paths it returns "".
func OutsideURL(path string) string {
	top, _, _ := strings.Cut(strings.Replace(path, "@", "/", 1), "/")
	isKnown := IsStandard(top) || slices.Contains([]string{"std", "cmd", "vuln"}, top)
	if !isKnown || !outsidePath().MatchString(path) {
		return ""
	}
	return "https://pkg.go.dev/" + path
}
