package browse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"io/fs"
	"math/bits"
	"path"
	"slices"

	"modmirror/mirror/base/printable"
)

// Limits for one package.
const (
	maxGoFile  = 32 << 20
	maxGoBytes = 64 << 20
	maxGoFiles = 5000
	// maxKept and maxTokens limit the bytes and tokens of source that are passed to the parser,
	// after function bodies and long values have been stripped.
	maxKept   = 16 << 20
	maxTokens = 1_200_000
	// maxPromoted limits the work of collecting methods that are promoted from embedded types.
	maxPromoted = 300_000
	maxProblems = 10

	largePackage = 1 << 20 // packages of at least this many bytes are parsed one at a time
)

// ErrSyntax indicates source code that this program's Go parser cannot handle.
var ErrSyntax = errors.New("unsupported syntax")

// parsedPackage holds the syntax trees of the files that a package builds on one platform.
type parsedPackage struct {
	Package
	fset           *token.FileSet
	files          []*ast.File
	invalidSources map[string][]byte // the source of the files with syntax errors, by name
	platform       int               // index in platforms
	filePlatforms  []platformSet     // for each file of the package, the platforms that build it
	problems       []string
}

// addProblem records a message for the user. After maxProblems messages, it only notes that there
// are more.
func (p *parsedPackage) addProblem(format string, args ...any) {
	if len(p.problems) < maxProblems {
		p.problems = append(p.problems, printable.Clip(fmt.Sprintf(format, args...), 400))
	} else if len(p.problems) == maxProblems {
		p.problems = append(p.problems, "More files have problems.")
	}
}

// LockIfLarge ensures that only one large package is parsed at a time. If the package in dir is
// large, together with its other versions, it blocks until no other is being parsed. The caller
// must call release afterward.
func (m *Module) LockIfLarge(dir string, otherVersions ...*Module) (release func()) {
	var size int64
	for _, version := range append(otherVersions, m) {
		for _, f := range version.GoFiles(dir) {
			size += f.Size
		}
	}
	if size < largePackage {
		return func() {}
	}

	m.library.parsing.Acquire(context.Background())
	return m.library.parsing.Release
}

// parse parses the package in dir for goos. If the package has no files for goos, it uses the first
// platform for which it has any.
func (m *Module) parse(dir, goos string) (*parsedPackage, error) {
	p := &parsedPackage{
		Package:        Package{Dir: dir, Path: m.ImportPath(dir)},
		fset:           token.NewFileSet(),
		invalidSources: map[string][]byte{},
	}

	files := m.GoFiles(dir)
	if len(files) == 0 {
		return nil, fmt.Errorf("package %s: %w", p.Path, fs.ErrNotExist)
	}
	if len(files) > maxGoFiles {
		p.addProblem("Only the first %d of %d files were read.", maxGoFiles, len(files))
		files = files[:maxGoFiles]
	}

	files, err := m.selectPlatform(p, files, goos)
	if err != nil {
		return nil, err
	}

	// Parse small files first, so that one generated file cannot use up the limits.
	slices.SortStableFunc(files, func(a, b File) int { return cmp.Compare(a.Size, b.Size) })
	left := budget{read: maxGoBytes, kept: maxKept, tokens: maxTokens}
	for _, f := range files {
		if err := m.parseFile(p, f, &left); err != nil {
			return nil, err
		}
	}

	slices.SortFunc(p.files, func(a, b *ast.File) int { return cmp.Compare(p.fileName(a), p.fileName(b)) })
	p.selectName()
	p.dropRepeatedComments()
	if !embeddingIsBounded(p.files) {
		p.addProblem("The documentation is left out: the types of this package embed each other too often.")
		p.files = nil
	}
	return p, nil
}

// dropRepeatedComments removes the doc comments of "type (...)" groups once they exceed a budget.
// Package go/doc copies such a comment for each type in the group, which could exhaust memory.
func (p *parsedPackage) dropRepeatedComments() {
	left := int64(4 << 20)
	for _, file := range p.files {
		for _, decl := range file.Decls {
			gen, ok := decl.(*ast.GenDecl)
			isGroupOfTypes := ok && gen.Tok == token.TYPE && len(gen.Specs) > 1
			if !isGroupOfTypes || gen.Doc == nil {
				continue
			}

			left -= int64(gen.Doc.End()-gen.Doc.Pos()) * int64(len(gen.Specs))
			if left < 0 {
				p.addProblem("The comment of a group of types in %s is left out: it is too long.", p.fileName(file))
				gen.Doc = nil
			}
		}
	}
}

func (p *parsedPackage) fileName(n ast.Node) string { return p.position(n).Filename }

// position returns where n starts. It ignores //line directives, with which a module's author could
// redirect links to the source.
func (p *parsedPackage) position(n ast.Node) token.Position {
	const obeyLineDirectives = false
	return p.fset.PositionFor(n.Pos(), obeyLineDirectives)
}

// selectPlatform sets the platform of p, and returns the files that are built on that platform.
func (m *Module) selectPlatform(p *parsedPackage, files []File, goos string) (selected []File, err error) {
	var union platformSet
	for _, f := range files {
		head, err := m.Head(f, maxHead)
		if err != nil {
			return nil, err
		}
		_, header := parseHeader(head)
		set := platformsOf(f.Name, header)
		p.filePlatforms = append(p.filePlatforms, set)
		union |= set
	}
	if union == 0 {
		p.addProblem("Build constraints exclude all Go files of this directory.")
		return nil, nil
	}

	p.platform = slices.IndexFunc(platforms, func(p Platform) bool { return p.GOOS == goos })
	if p.platform < 0 || !union.has(p.platform) {
		p.platform = bits.TrailingZeros32(uint32(union)) // the first platform that has files
		if goos != defaultGOOS {
			p.addProblem("The package has no files for %s. This is its documentation for %s.",
				goos, platforms[p.platform])
		}
	}

	for i, f := range files {
		if p.filePlatforms[i].has(p.platform) {
			selected = append(selected, f)
		}
	}
	return selected, nil
}

// budget tracks how much more of a package's source may be processed. Its fields count down from
// maxGoBytes, maxKept and maxTokens.
type budget struct{ read, kept, tokens int }

// parseFile parses a file and adds it to the package p. An exceeded limit or a syntax error is
// recorded in p.problems instead of being returned.
func (m *Module) parseFile(p *parsedPackage, f File, left *budget) error {
	name := path.Base(f.Name)
	if f.Size > int64(min(maxGoFile, left.read)) {
		p.addProblem("%s is left out: it is too large.", name)
		return nil
	}

	left.read -= int(f.Size)
	src, err := m.Head(f, f.Size)
	if err != nil {
		return err
	}

	src, tokens, err := shorten(src, left.tokens, stripBodies)
	if err == nil && len(src) > left.kept {
		err = errBudget
	}
	if err != nil {
		p.addProblem("%s is left out: %v.", name, err)
		return nil
	}
	left.kept -= len(src)
	left.tokens -= tokens

	mode := parser.ParseComments | parser.SkipObjectResolution
	// The parser normally gives up after ten errors. Let it continue unless the file is large.
	if tokens < 50_000 {
		mode |= parser.AllErrors
	}
	file, err := parser.ParseFile(p.fset, name, src, mode)
	if list, ok := errors.AsType[scanner.ErrorList](err); ok {
		p.addProblem("%s may be shown incompletely. It has an error, or syntax of a newer Go, in line %d: %s.",
			name, list[0].Pos.Line, list[0].Msg)
		p.invalidSources[name] = src
	}

	if file.Name.Name != "" {
		p.files = append(p.files, file)
	}
	return nil
}

// selectName picks the package name if the files disagree, and drops the files of other packages.
// It prefers the name of the directory, and otherwise the name that most files use.
func (p *parsedPackage) selectName() {
	// Rank the name "documentation" last, because go/build ignores files with that package name.
	votes := map[string]int{path.Base(p.Path): maxGoFiles, "documentation": -maxGoFiles}
	for _, f := range p.files {
		votes[f.Name.Name]++
		if p.Name == "" || votes[f.Name.Name] > votes[p.Name] {
			p.Name = f.Name.Name
		}
	}

	p.files = slices.DeleteFunc(p.files, func(f *ast.File) bool {
		if f.Name.Name != p.Name && f.Name.Name != "documentation" {
			p.addProblem("%s is left out: it belongs to package %s.", p.fileName(f), f.Name.Name)
		}
		return f.Name.Name != p.Name
	})
}
