package modlist

import (
	"cmp"
	"fmt"
	"go/version"
	"maps"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/artifact/toolchain"
)

var (
	// remark matches what "go list -m -u" prints after a version.
	remark = regexp.MustCompile(`^(\[v.*\]|\(retracted\)|\(deprecated\))$`)
	// vendorEntry matches a module of vendor/modules.txt with its next line, which is an annotation
	// or a package. That line tells it from a comment in a list.
	vendorEntry = regexp.MustCompile(`(?m)^\s*#\s+\S+\s+v[0-9].*\n\s*(##\s+(explicit|go\s)|[^\s#@]+\s*$)`)
)

// listReader reads the lines of one list.
type listReader struct {
	list  *List
	where string // the current line, as "file:line"

	mains     map[string]bool
	require   []module.Version
	replace   []*modfile.Replace
	highest   map[string]string // the highest version of each path in "go mod graph"
	goVersion string            // the Go version that the main modules select there
	goOrigin  Origin
}

// addList adds a list that a person or the go command has written.
func (l *List) addList(name string, lines []string) error {
	r := &listReader{list: l, mains: map[string]bool{}, highest: map[string]string{}}
	isVendor := vendorEntry.MatchString(strings.Join(lines, "\n"))
	// The output of "go list -m all" begins with the main modules, which have no version.
	mayBeMain := slices.ContainsFunc(lines, func(line string) bool { return len(words(line)) > 1 })

	for i, line := range lines {
		r.where = fmt.Sprintf("%s:%d", name, i+1)
		fields := slices.DeleteFunc(words(line), remark.MatchString)
		if isVendor {
			fields = vendorWords(line)
		}

		switch {
		case len(fields) == 0:
		case mayBeMain && isBarePath(fields):
			r.mains[fields[0]] = true
			l.note("%s: %s has no version, so it counts as a main module", r.where, fields[0])
		default:
			mayBeMain = false
			if err := l.skipLine(r.where, r.addLine(fields)); err != nil {
				return err
			}
		}
	}

	r.addGraph(name)
	if len(r.require) > 0 && (isVendor || len(r.mains) > 0) {
		b := newBuild(name, Pasted)
		b.Optional = true // a list does not show exclusions
		b.Listed = r.paths()
		b.Mains = append(b.Mains, prunedMain(r.require...))
		b.addReplacements(r.replace, noDir)
		l.Builds = append(l.Builds, b)
	}
	return nil
}

// paths returns the module paths that the list names, except the targets of replacements.
func (r *listReader) paths() map[string]bool {
	paths := maps.Clone(r.mains)
	for _, mv := range r.require {
		paths[mv.Path] = true
	}
	for _, replace := range r.replace {
		paths[replace.Old.Path] = true
	}
	return paths
}

func isBarePath(fields []string) bool {
	return len(fields) == 1 && module.CheckImportPath(fields[0]) == nil
}

// vendorWords returns the module in a line of vendor/modules.txt, in the form of "go list -m". It
// returns nothing for packages and annotations.
func vendorWords(line string) []string {
	fields := strings.Fields(line)
	if len(fields) >= 3 && fields[0] == "#" && (semver.IsValid(fields[2]) || fields[2] == "=>") {
		return fields[1:]
	}

	if fields = words(line); isBarePath(fields) {
		return nil
	}
	return fields
}

func (r *listReader) addLine(fields []string) error {
	arrow := slices.Index(fields, "=>")
	switch {
	case (arrow == 1 || arrow == 2) && arrow+1 < len(fields):
		return r.addReplaced(versionOf(fields[:arrow]), fields[arrow+1:])
	case len(fields) == 2 && strings.Contains(fields[1], "@"):
		return r.addEdge(fields[0], fields[1])
	case len(fields) == 2:
		return r.addSelected(versionOf(fields), versionOf(fields))
	}

	path, query, _ := strings.Cut(fields[0], "@")
	if len(fields) != 1 || query == "" {
		return fmt.Errorf("%.80q is not a go.sum line, MODULE VERSION or MODULE@VERSION", strings.Join(fields, " "))
	}
	return r.list.addQuery(path, query)
}

func versionOf(fields []string) module.Version {
	return module.Version{Path: fields[0], Version: strings.Join(fields[1:], " ")}
}

// addSelected adds a version of a build list, whose files are those of actual.
func (r *listReader) addSelected(mv, actual module.Version) error {
	e, err := r.list.add(actual)
	if err != nil {
		return err
	}

	e.Zip = true
	r.require = append(r.require, mv)
	return nil
}

// addReplaced adds the line "OLD => TARGET".
func (r *listReader) addReplaced(old module.Version, target []string) error {
	to := versionOf(target)
	isDir := modfile.IsDirectoryPath(to.Path)
	if isDir {
		to = module.Version{Path: strings.Join(target, " ")}
	}
	r.replace = append(r.replace, &modfile.Replace{Old: old, New: to})

	if !isDir {
		return r.addSelected(old, to)
	}
	r.list.note("%s: %s is replaced by the directory %s", r.where, old.Path, to.Path)
	return nil
}

// addEdge adds a line of "go mod graph".
func (r *listReader) addEdge(from, to string) error {
	nodes := []string{from, to}
	fromMain := !strings.Contains(from, "@")
	if fromMain {
		r.mains[from] = true
		nodes = nodes[1:]
	}

	for _, node := range nodes {
		path, v, _ := strings.Cut(node, "@")
		switch {
		case isGo(path):
			if fromMain && NewerGo(goName(v), r.goVersion) == goName(v) {
				r.goVersion, r.goOrigin = goName(v), map[string]Origin{"go": GoLine, "toolchain": ToolchainLine}[path]
			}
		case module.IsZeroPseudoVersion(v):
			r.list.note("%s is a placeholder for a replaced module", node)
		default:
			if _, err := r.list.add(module.Version{Path: path, Version: v}); err != nil {
				return err
			}
			if semver.Compare(v, r.highest[path]) > 0 {
				r.highest[path] = v
			}
		}
	}
	return nil
}

// addGraph adds the zips and the toolchain that the lines of "go mod graph" select.
func (r *listReader) addGraph(name string) {
	if len(r.highest) > 0 {
		r.list.note("%s: any replacements, because go mod graph does not show them; to get them, name the go.mod", name)
	}

	for path, v := range r.highest {
		if !r.mains[path] {
			r.list.Versions[module.Version{Path: path, Version: v}].Zip = true
		}
	}
	r.list.addToolchain(name, toolchain.First(r.goVersion), r.goOrigin)
}

// isGo reports whether path is one of the go command's names for Go itself.
func isGo(path string) bool { return path == "go" || path == "toolchain" }

func goName(v string) string { return "go" + strings.TrimPrefix(v, "go") }

// addQuery adds the line "PATH@QUERY".
func (l *List) addQuery(path, query string) error {
	modulePath := strings.TrimSuffix(path, Package)
	_, hasPlatform := toolchain.Parse(query)
	if isGo(path) || modulePath == toolchain.Path && !hasPlatform {
		return l.addGoQuery(query)
	}

	if err := cmp.Or(CheckPattern(path), modquery.CheckQuery(query)); err != nil {
		return err
	}

	l.Roots = append(l.Roots, module.Version{Path: path, Version: query})
	return nil
}

func (l *List) addGoQuery(query string) error {
	switch name := goName(query); {
	case query == LatestGo || query == "upgrade":
		l.addRelease(LatestGo, GoQuery)
	case version.IsValid(name) && !strings.Contains(name, "-"):
		l.addRelease(name, GoQuery)
	default:
		return fmt.Errorf("%.40q is not a Go version; write go@1.27.5, go@1.27 or go@latest", query)
	}
	return nil
}
