package pages

import (
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// packageURLs maps import paths to documentation URLs, omitting packages that the user may not see.
// Standard library packages link to pkg.go.dev, because they are not part of any stored module.
func (p *codeHandler) packageURLs(r *http.Request, zip *stored.Zip, importPaths []string) map[string]string {
	root := layout.AddressOf(r).Root
	l := linker{
		modules:    p.modules,
		request:    r,
		modulePath: zip.Version.Path,
		required:   requirements(zip),
		lookups:    map[string]*module.Version{},
	}

	urls := map[string]string{}
	for _, importPath := range importPaths {
		isBelow := strings.HasPrefix(importPath+"/", l.modulePath+"/")
		if layout.IsStandard(importPath) {
			urls[importPath] = "https://pkg.go.dev/" + importPath
		} else if isBelow && zip.HasPackage(dirIn(l.modulePath, importPath)) {
			urls[importPath] = root + layout.PackageURL(importPath, zip.Version.Version)
		} else if version, ok := l.versionOf(importPath); ok {
			urls[importPath] = root + layout.PackageURL(importPath, version)
		}
	}
	return urls
}

// linker finds the modules of imported packages, for one request.
type linker struct {
	modules    *stored.Modules
	request    *http.Request
	modulePath string                     // path of the module being displayed
	required   map[string]string          // maps module paths to the versions that the displayed module requires
	lookups    map[string]*module.Version // cached results of lookUp, by module path
}

const (
	maxLookups = 300       // maximum number of module paths looked up per page
	maxGoMod   = 256 << 10 // size limit for the go.mod; small because it is read on every request
)

// versionOf returns which version of a package to link to. That is the version required by go.mod
// if it is stored and allowed, and otherwise "" for the latest. It returns false if no module
// visible to the user could contain the package.
func (l *linker) versionOf(importPath string) (version string, ok bool) {
	for p := importPath; p != "." && p != l.modulePath; p = path.Dir(p) {
		found, known := l.lookups[p]
		if !known && len(l.lookups) < maxLookups {
			found = l.lookUp(p)
			l.lookups[p] = found
		}

		if found != nil {
			return found.Version, true
		}
		if l.required[p] != "" {
			break // the package belongs to this required module, so do not link to a parent module
		}
	}
	return "", false
}

// lookUp returns the version of a module to link to: the required version if the user can download
// it, and otherwise an empty version, which means the latest. It returns nil if the user can see no
// stored zip of the module.
func (l *linker) lookUp(modulePath string) *module.Version {
	mv := module.Version{Path: modulePath, Version: l.required[modulePath]}
	if mv.Version != "" && l.modules.Shows(l.request, mv) {
		status, err := l.modules.Status(l.request, mv)
		if err == nil && status.Refusal == nil && !status.Zip.IsZero() {
			return &mv
		}
	}

	if held, err := l.modules.Versions(l.request, modulePath, stored.OnlyWithZip); err == nil && len(held) > 0 {
		return &module.Version{Path: modulePath}
	}
	return nil
}

// requirements returns the versions that the zip's go.mod requires, by module path. On error the
// map is empty, so links point to the latest versions instead.
func requirements(zip *stored.Zip) map[string]string {
	required := map[string]string{}
	data, _ := zip.ReadFile("go.mod", maxGoMod)
	if file, err := gomod.Parse(data); err == nil {
		for _, mv := range file.Require {
			required[mv.Path] = mv.Version
		}
	}
	return required
}
