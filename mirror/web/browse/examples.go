package browse

import (
	"bytes"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/printer"
	"path"
	"regexp"
	"slices"
	"strings"
)

// Limits for the test files of one package.
const (
	maxTestFile      = 1 << 20
	maxTestBytes     = 16 << 20
	maxExampleTokens = 300_000
	// maxExampleDecls limits the declarations per file, because the running time of go/doc is
	// quadratic in their number.
	maxExampleDecls = 1000
	// maxExampleImports limits the imports per file, because go/doc copies them for each example.
	maxExampleImports = 200
)

// parseExamples returns the test files of p that have examples. It skips those that exceed a limit
// or do not parse.
func (m *Module) parseExamples(p *parsedPackage) (files []*ast.File, err error) {
	bytesLeft := int64(maxTestBytes)
	tokensLeft := maxExampleTokens
	for _, f := range m.Files(p.Dir) {
		isTestFile := isSourceIn(p.Dir, f) && isTest(f.Name)
		if !isTestFile || f.Size > min(maxTestFile, bytesLeft) {
			continue
		}
		bytesLeft -= max(f.Size, 4<<10) // the minimum charge also limits the number of files

		src, err := m.Head(f, f.Size)
		if err != nil {
			return nil, err
		}
		if !bytes.Contains(src, []byte("func Example")) {
			continue
		}

		_, header := parseHeader(src)
		_, tokens, err := shorten(src, tokensLeft, checkOnly)
		if err != nil || !platformsOf(f.Name, header).has(p.platform) {
			continue
		}
		tokensLeft -= tokens

		file, err := parser.ParseFile(p.fset, path.Base(f.Name), src, parser.ParseComments)
		if err == nil && len(file.Decls) <= maxExampleDecls && len(file.Imports) <= maxExampleImports {
			files = append(files, file)
		} else {
			p.addProblem("The examples in %s are left out: the file is too large, or does not parse.",
				path.Base(f.Name))
		}
	}
	return files, nil
}

// exampleNames returns the anchor, title and title suffix for an example of the named symbol. For a
// package-level example, name is "".
func exampleNames(name string, e *doc.Example) (anchor, title, suffix string) {
	anchor, title = "example-"+name, name
	if name == "" {
		anchor, title = "example-package", "Package"
	}

	if letters := []rune(e.Suffix); len(letters) > 0 {
		suffix = strings.ToUpper(string(letters[:1])) + string(letters[1:])
		anchor += "-" + suffix
		suffix = " (" + suffix + ")"
	}
	return anchor, title, suffix
}

// examples writes the examples of the named symbol, or of the package if name is "".
func (r *renderer) examples(name string, list []*doc.Example) {
	for _, e := range list {
		if r.isFull() {
			return
		}

		anchor, _, suffix := exampleNames(name, e)
		// The anchor is inside <details>, so that a link to it opens the element.
		r.html(`<details class="example"><summary>Example`, suffix, "</summary><div", r.id(anchor), ">")
		r.comment(e.Doc)
		r.html("<pre>")
		r.code(r.exampleCode(e))
		r.html("</pre>")

		if e.Output != "" {
			label := "Output:"
			if e.Unordered {
				label = "Output, in any order:"
			}
			r.html("<p>", label, "</p><pre>")
			r.text(e.Output)
			r.html("</pre>")
		}
		r.html(`<p><a href="#`, anchor, `">Link to this example</a></p></div></details>`, "\n")
	}
}

var outputComment = regexp.MustCompile(`(?i)^\s*(unordered )?output:`)

// exampleCode returns the source code to show for e: a complete program if go/doc could build one,
// and otherwise the body of the example function.
func (r *renderer) exampleCode(e *doc.Example) string {
	if e.Play != nil {
		return format(r.fset, e.Play)
	}

	comments := slices.DeleteFunc(slices.Clone(e.Comments), func(c *ast.CommentGroup) bool {
		return c.Pos() < e.Code.Pos() || c.Pos() > e.Code.End() || outputComment.MatchString(c.Text())
	})
	code := format(r.fset, &printer.CommentedNode{Node: e.Code, Comments: comments})
	if _, isBody := e.Code.(*ast.BlockStmt); isBody {
		code = strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(code, "{"), "}"), "\n\t", "\n")
	}
	return strings.TrimSpace(code)
}
