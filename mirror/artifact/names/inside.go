package names

import (
	"strings"

	"golang.org/x/mod/module"
)

// IsInside reports whether a path can be that of a package below the root of a module. Both paths
// must be canonical. example.com/m/v2/x is not inside example.com/m, but in another major version.
func IsInside(path, modulePath string) bool {
	rest, ok := strings.CutPrefix(path, modulePath)
	if !ok || !strings.HasPrefix(rest, "/") {
		return false
	}
	next, _, _ := strings.Cut(rest[1:], "/")
	_, major, ok := module.SplitPathVersion(modulePath + "/" + next)
	return !ok || major == ""
}
