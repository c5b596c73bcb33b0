package warm

import (
	"archive/zip"
	"context"
	"go/parser"
	"go/token"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/task"
	"modmirror/mirror/warm/modlist"
)

// goPackage is a directory of a module that has Go files.
type goPackage struct {
	IsCommand bool `json:"command,omitzero"`
	// Imports are those that neither the standard library nor a requirement provides. They are listed
	// only if the module's go.mod is missing or incomplete.
	Imports []string `json:"imports,omitzero"`
}

// packages are those of a module version, by import path.
type packages map[string]goPackage

const (
	maxGoHeader    = 32 << 10 // the bytes of a Go file that are searched for its package and imports
	maxPackageList = 4 << 20  // the bytes of all paths in a list of packages
)

// readingZips limits how many zips are searched for packages at a time.
var readingZips = make(task.Semaphore, 2)

// PackagesPath is the URL path of [Handler.ServePackages].
const PackagesPath = Path + "/packages"

func packagesURL(mv module.Version) string {
	return PackagesPath + "?of=" + url.QueryEscape(mv.String())
}

// ServePackages answers "GET /warm/packages?of=MODULE@VERSION" with the packages, as JSON. The
// caller must be allowed to download the zip. It spares "modmirror warm" that download.
func (h *Handler) ServePackages(w http.ResponseWriter, r *http.Request) error {
	var mv module.Version
	mv.Path, mv.Version, _ = strings.Cut(r.URL.Query().Get("of"), "@")
	if !artifact.IsCanonical(mv) {
		return artifact.BadRequest("name a version, as in %s?of=example.com/m@v1.0.0", PackagesPath)
	}

	c, err := h.Get(r.Context(), r, requestFor(mv, artifact.Zip))
	if err != nil {
		return err
	}
	defer c.Close()

	all, err := readPackages(r.Context(), mv, c, c.Size)
	if err != nil {
		return err
	}
	return mirror.SendJSON(w, r, all)
}

// readPackages lists the packages in a module zip, for all platforms.
func readPackages(ctx context.Context, mv module.Version, r io.ReaderAt, size int64) (packages, error) {
	if !readingZips.Acquire(ctx) {
		return nil, context.Cause(ctx)
	}
	defer readingZips.Release()

	release, err := artifact.ReserveZip(ctx, r, size)
	if err != nil {
		return nil, err
	}
	defer release()

	z, err := zip.NewReader(r, size)
	if err != nil {
		return nil, err
	}
	root := mv.String() + "/"
	required, err := readRequired(z, root+"go.mod")
	if err != nil {
		return nil, err
	}

	all, listSize := packages{}, 0
	isListed := map[[2]string]bool{} // by the importing and the imported package
	for _, f := range z.File {
		dir, name := path.Split(strings.TrimPrefix(f.Name, root))
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || isHidden(name) {
			continue
		}

		packageName, imports, err := readGoHeader(f)
		if err != nil {
			return nil, err
		}
		if packageName == "" {
			continue
		}

		importPath := path.Join(mv.Path, dir)
		p, known := all[importPath]
		p.IsCommand = p.IsCommand || packageName == "main"
		if !known {
			listSize += len(importPath)
		}
		for _, imported := range imports {
			if edge := [2]string{importPath, imported}; !isListed[edge] && !isRequired(imported, mv.Path, required) {
				isListed[edge] = true
				p.Imports = append(p.Imports, imported)
				listSize += len(imported)
			}
		}
		all[importPath] = p

		if listSize > maxPackageList {
			return nil, artifact.Rejected("%s has too many packages to list; name a go.mod that requires it", mv)
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
	}

	if all.externalImports(all.matching(mv.Path+modlist.Package)) == nil {
		for importPath, p := range all {
			all[importPath] = goPackage{IsCommand: p.IsCommand}
		}
	}
	return all, nil
}

// readRequired returns the paths that the named go.mod requires. A missing or malformed one has none.
func readRequired(z *zip.Reader, name string) (map[string]bool, error) {
	i := slices.IndexFunc(z.File, func(f *zip.File) bool { return f.Name == name })
	if i < 0 {
		return nil, nil
	}
	data, err := bounded.ReadStart(z.File[i].Open, gomod.MaxRead)
	if err != nil {
		return nil, err
	}

	required := map[string]bool{}
	if f, err := gomod.Parse(data); err == nil {
		for _, mv := range f.Require {
			required[mv.Path] = true
		}
	}
	return required, nil
}

// isRequired reports whether an import belongs to a required module, rather than to own or to none.
func isRequired(imported, own string, required map[string]bool) bool {
	for ; imported != "." && imported != own; imported = path.Dir(imported) {
		if required[imported] {
			return true
		}
	}
	return false
}

// ignoreConstraint matches a build constraint with the tag "ignore", which no build sets.
var ignoreConstraint = regexp.MustCompile(`(?m)^//(go:build| ?\+build).*[ (,&]ignore\b`)

// readGoHeader returns a file's package name, and its imports outside the standard library. The
// name is "" if builds ignore the file.
func readGoHeader(f *zip.File) (name string, imports []string, err error) {
	head, err := bounded.ReadStart(f.Open, maxGoHeader)
	if err != nil {
		return "", nil, err
	}

	// After a syntax error, the result has what came before it.
	parsed, _ := parser.ParseFile(token.NewFileSet(), "", head, parser.ImportsOnly|parser.SkipObjectResolution)
	if !parsed.Package.IsValid() || ignoreConstraint.Match(head[:parsed.Package-1]) {
		return "", nil, nil
	}

	for _, spec := range parsed.Imports {
		if imported := strings.Trim(spec.Path.Value, "\"`"); modlist.CheckPattern(imported) == nil {
			imports = append(imports, imported)
		}
	}
	return parsed.Name.Name, imports, nil
}

// isHidden reports whether the go command ignores a file, or a directory below "...".
func isHidden(name string) bool {
	return strings.HasPrefix(name, "_") || strings.HasPrefix(name, ".") || name == "testdata"
}

// matching returns the import paths that match a package pattern, in order.
func (all packages) matching(pattern string) (paths []string) {
	matches, base := patternMatcher(pattern), patternBase(pattern)
	for p := range all {
		if matches(p) && !slices.ContainsFunc(strings.Split(strings.TrimPrefix(p, base), "/"), isHidden) {
			paths = append(paths, p)
		}
	}

	slices.Sort(paths)
	return paths
}

// externalImports returns the packages of other modules that the given packages import, also
// through other packages of their module.
func (all packages) externalImports(paths []string) (external []string) {
	seen := map[string]bool{}
	for queue := slices.Clone(paths); len(queue) > 0; queue = queue[1:] {
		p, isOwn := all[queue[0]]
		switch {
		case seen[queue[0]]:
		case isOwn:
			queue = append(queue, p.Imports...)
		default:
			external = append(external, queue[0])
		}
		seen[queue[0]] = true
	}
	return external
}

// patternMatcher returns the test for a pattern, in which "..." stands for any text. "a/..." also
// matches "a".
func patternMatcher(pattern string) func(string) bool {
	expr, isTree := strings.CutSuffix(pattern, modlist.Package)
	expr = strings.ReplaceAll(regexp.QuoteMeta(expr), `\.\.\.`, `.*`)
	if isTree {
		expr += `(/.*)?`
	}
	return regexp.MustCompile("^" + expr + "$").MatchString
}

// patternBase returns the longest path that can be the module of a pattern's packages.
func patternBase(pattern string) string {
	if before, _, isWildcard := strings.Cut(pattern, "..."); isWildcard {
		return path.Dir(before + "x")
	}
	return pattern
}
