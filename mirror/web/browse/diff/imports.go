package diff

import (
	"context"
	"slices"
	"strings"

	"modmirror/mirror/web/browse"
)

// This file warns reviewers when a new version starts to use a sensitive package, such as os/exec.
// An import is "new" if the same file did not have it in the old version. It is also "known", which
// is less alarming, if the old version already had it elsewhere in the package or module.
//
// An attacker could try to soften the warning by first adding the import where it looks harmless,
// such as in a generator tagged "ignore" or in a command (package main). Imports in such files
// therefore never make an import known for library code.

const (
	maxImports     = 5000 // maximum number of imports listed in a report
	maxFileImports = 100  // maximum number of sensitive imports read from one file
)

// Import is a sensitive import that a file did not have before.
type Import struct {
	Path string `json:"import"` // the import path; "C" means that the file uses cgo
	File string `json:"file"`
	Line int    `json:"line"`
	// Known is true if the package already imported this path in the old version.
	Known bool `json:"knownInPackage"`
	// KnownInModule is true if some package of the module imported this path in the old version.
	KnownInModule bool `json:"knownInModule"`
	Generated     bool `json:"generated,omitempty"` // whether the importing file is marked as generated

	inCommand bool // the importing file belongs to package main
}

var (
	// sensitiveTrees are the packages, with those below them, that start programs, load code, make
	// system calls or open connections. Package os is too common to be a useful warning.
	sensitiveTrees = []string{
		"C", "unsafe", "os/exec", "plugin", "syscall", "golang.org/x/sys",
		"net", "crypto/tls", "log/syslog", "golang.org/x/net",
	}
	// harmless are the packages in those trees that only parse or describe.
	harmless = []string{
		"net/url", "net/netip", "net/mail", "golang.org/x/sys/cpu", "golang.org/x/net/context",
		"golang.org/x/net/html", "golang.org/x/net/idna", "golang.org/x/net/publicsuffix",
	}
)

func isSensitive(path string) bool {
	inTree := func(root string) bool { return path == root || strings.HasPrefix(path, root+"/") }
	return slices.ContainsFunc(sensitiveTrees, inTree) && !slices.Contains(harmless, path)
}

// compareImports finds new sensitive imports. It compares file by file, regardless of build
// constraints. If it compared whole packages, an old file that is never built could mask a new
// import.
func (r *Report) compareImports(ctx context.Context, from, to *browse.Module) error {
	oldFiles := map[string][]browse.File{}
	for _, f := range from.Files("") {
		if browse.IsNonTestGo(f.Name) {
			oldFiles[dirOf(f.Name)] = append(oldFiles[dirOf(f.Name)], f)
		}
	}

	known := map[string]map[importKey]bool{} // the old version's imports, keyed by directory
	for _, f := range r.Files {
		if f.Change == Removed || !browse.IsNonTestGo(f.Name) {
			continue
		}

		newHeader := header{}
		if len(r.Imports) < maxImports {
			newHeader = readHeader(ctx, to, f.Name)
		}
		if !newHeader.complete {
			r.Unchecked = append(r.Unchecked, f.Name)
		}
		if len(newHeader.imports) == 0 {
			continue
		}

		// If the imports of the old file cannot be read completely, we report too many imports as
		// new. That errs on the safe side.
		oldHeader := readHeader(ctx, from, f.Name)
		dir := dirOf(f.Name)
		for _, imp := range newHeader.imports {
			if oldHeader.has(imp.Path) && !newHeader.mayHaveBecomeLibrary(oldHeader) {
				continue
			}

			if known[dir] == nil {
				known[dir] = importsOf(ctx, from, oldFiles[dir])
			}
			imp.Known = known[dir][importKey{path: imp.Path, inCommand: newHeader.isCommand}]
			imp.inCommand = newHeader.isCommand
			r.Imports = append(r.Imports, imp)
		}
	}

	// The remaining steps can only downgrade warnings. They run last, so that running out of time
	// in them cannot hide a warning.
	r.markKnownInModule(ctx, from)
	r.markGenerated(ctx, from, to)
	if ctx.Err() != nil && len(r.Imports) > 0 {
		r.Limits = append(r.Limits,
			"Timed out while classifying the new imports. The module may already have used some of them.")
	}
	return nil
}

// markKnownInModule sets [Import.KnownInModule]. For library code, it considers only old files that
// can end up in a dependent's program. Otherwise an existing os/exec import in a tool or in
// testdata would mask its first use in a library.
func (r *Report) markKnownInModule(ctx context.Context, from *browse.Module) {
	missing := map[string]bool{} // import paths not yet found in the old library code
	for _, imp := range r.Imports {
		if !imp.Known {
			missing[imp.Path] = true
		}
	}

	inCommand := map[string]bool{} // import paths found in the old version's main packages
	for _, f := range from.Files("") {
		if len(missing) == 0 || !browse.IsNonTestGo(f.Name) || browse.IsSkipped(dirOf(f.Name)) {
			continue
		}

		h := readHeader(ctx, from, f.Name)
		for _, imp := range h.imports {
			if h.hasIgnoreTag || !missing[imp.Path] {
				continue
			}
			if h.isCommand {
				inCommand[imp.Path] = true
			} else {
				delete(missing, imp.Path)
			}
		}
	}

	for i, imp := range r.Imports {
		knownInCommands := imp.inCommand && inCommand[imp.Path]
		r.Imports[i].KnownInModule = imp.Known || !missing[imp.Path] || knownInCommands
	}
}

// markGenerated sets [File.Generated] and [Import.Generated]. A file that exists in both versions
// counts as generated only if it is marked as such in both.
func (r *Report) markGenerated(ctx context.Context, from, to *browse.Module) {
	generated := map[string]bool{}
	for i, f := range r.Files {
		if !strings.HasSuffix(f.Name, ".go") {
			continue
		}

		isMarked := f.Change == Removed || readHeader(ctx, to, f.Name).generated
		if isMarked && (f.Change == Added || readHeader(ctx, from, f.Name).generated) {
			r.Files[i].Generated = true
			generated[f.Name] = true
		}
	}

	for i, imp := range r.Imports {
		r.Imports[i].Generated = generated[imp.File]
	}
}

// importKey is an import path together with whether package main imports it. The distinction is
// needed because build tags let a command share a directory with a library.
type importKey struct {
	path      string
	inCommand bool
}

// importsOf returns the set of sensitive imports in files. An import in library code also counts as
// known for a command in the same directory, but not the other way around.
func importsOf(ctx context.Context, m *browse.Module, files []browse.File) map[importKey]bool {
	all := map[importKey]bool{}
	for _, f := range files {
		h := readHeader(ctx, m, f.Name)
		for _, imp := range h.imports {
			if !h.hasIgnoreTag {
				all[importKey{path: imp.Path, inCommand: h.isCommand}] = true
				all[importKey{path: imp.Path, inCommand: true}] = true
			}
		}
	}
	return all
}
