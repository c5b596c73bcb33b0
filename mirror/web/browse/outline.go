package browse

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/scanner"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

// Outline is a Go file without its comments, function bodies and the elements of its composite
// literals. Its declarations have the same types as in the file, and its constants the same values.
type Outline struct {
	Syntax *ast.File
	// Constraint says when the file is built, such as "linux && !purego". It is empty for always.
	Constraint string
	Ignored    bool // the file needs the tag "ignore", as generators do
	// SyntaxError is the first error, which may be the syntax of a newer Go. Syntax is then
	// incomplete.
	SyntaxError string

	source string
}

// Text returns the source between two positions in o.Syntax.
func (o *Outline) Text(from, to token.Pos) string {
	end := min(max(int(to-o.Syntax.FileStart), 0), len(o.source))
	return o.source[min(max(int(from-o.Syntax.FileStart), 0), end):end]
}

// Size returns the length of the outline's source in bytes.
func (o *Outline) Size() int { return len(o.source) }

// Outline returns the outline of a Go file. The caller must hold [Module.LockIfLarge].
func (m *Module) Outline(f File) (_ *Outline, err error) {
	defer recoverAs(&err)

	src, err := m.ReadFile(f.Name, maxGoFile)
	if err != nil {
		return nil, err
	}

	var s outliner
	s.read(bytes.TrimPrefix(src, []byte("\uFEFF")))
	if len(s.out) > maxKept {
		return nil, ErrTooLarge
	}
	if _, _, err := shorten(s.out, maxTokens, checkOnly); err != nil {
		return nil, err
	}

	o := &Outline{source: string(s.out)}
	o.Syntax, err = parser.ParseFile(token.NewFileSet(), "", s.out, parser.SkipObjectResolution)
	if list, ok := errors.AsType[scanner.ErrorList](err); ok {
		o.SyntaxError = list[0].Msg
	}

	terms := platformInName(f.Name)
	for _, line := range s.constraints {
		terms = appendTerms(terms, line)
	}
	if slices.ContainsFunc(o.Syntax.Imports, func(spec *ast.ImportSpec) bool { return spec.Path.Value == `"C"` }) {
		terms = append(terms, "cgo")
	}

	slices.Sort(terms)
	o.Constraint = strings.Join(slices.Compact(terms), " && ")
	o.Ignored = slices.Contains(terms, "ignore")
	return o, nil
}

// appendTerms appends the operands of a build constraint that must all be true.
func appendTerms(terms []string, x constraint.Expr) []string {
	switch x := x.(type) {
	case *constraint.AndExpr:
		return appendTerms(appendTerms(terms, x.X), x.Y)
	case *constraint.OrExpr:
		return append(terms, "("+x.String()+")")
	}
	return append(terms, x.String())
}

// outliner produces the source of an [Outline]. It looks only for comments, strings and braces,
// which is several times faster than go/scanner.
type outliner struct {
	out []byte
	// constraints has the //go:build line, or else the older "// +build" lines.
	constraints []constraint.Expr
	hasGoBuild  bool

	inCode    bool // the header has ended
	inArray   bool // the next literal is that of a [...]T, whose length is part of its type
	stringEnd int  // the length of out after the last string literal
}

// arrayOfLiteralLength matches the end of "[...]".
var arrayOfLiteralLength = regexp.MustCompile(`\.\.\.\s*\]`)

func (s *outliner) read(src []byte) {
	for len(src) > 0 {
		var piece []byte
		piece, src = cutPiece(src)

		switch {
		case isComment(piece):
			s.addComment(piece)
		case piece[0] == '"', piece[0] == '`':
			s.addString(piece)
		case piece[0] == '{' && !s.endsWithKeyword("struct") && !s.endsWithKeyword("interface"):
			length := blockLength(src)
			s.addBlock(src[:length])
			src = src[length:]
		default:
			s.inCode = s.inCode || len(bytes.TrimSpace(piece)) > 0
			s.inArray = s.inArray || bytes.Contains(piece, []byte("...")) && arrayOfLiteralLength.Match(piece)
			s.out = append(s.out, piece...)
		}
	}
}

// addComment replaces a comment with the white space that it stands for.
func (s *outliner) addComment(comment []byte) {
	if bytes.IndexByte(comment, '\n') >= 0 {
		s.out = append(s.out, '\n')
	} else if comment[1] == '*' {
		s.out = append(s.out, ' ')
	}
	if s.inCode {
		return
	}

	const maxConstraints = 100
	x, err := constraint.Parse(string(comment))
	switch {
	case err != nil: // an ordinary comment
	case constraint.IsGoBuild(string(comment)):
		s.constraints, s.hasGoBuild = []constraint.Expr{x}, true
	case !s.hasGoBuild && len(s.constraints) < maxConstraints:
		s.constraints = append(s.constraints, x)
	}
}

// addString adds a string literal. It joins "a" + "b", because generated tables have so many parts
// that their syntax tree would be too deep.
func (s *outliner) addString(literal []byte) {
	hasSameQuote := s.stringEnd > 0 && s.out[s.stringEnd-1] == literal[0]
	if hasSameQuote && string(bytes.TrimSpace(s.out[s.stringEnd:])) == "+" {
		s.out, literal = s.out[:s.stringEnd-1], literal[1:]
	}
	s.out = append(s.out, literal...)
	s.stringEnd = len(s.out)
}

// addBlock adds a function body or the elements of a literal. The block lacks its opening brace.
func (s *outliner) addBlock(block []byte) {
	switch {
	case !s.inArray:
		s.out = append(s.out, "{}"...)
	case len(block) <= maxValue:
		s.out = append(append(s.out, '{'), block...)
	default:
		s.out = fmt.Appendf(s.out, `{"%x": 0}`, sha256.Sum256(block)) // any change may be one of the length
	}
	s.inArray = false
}

func (s *outliner) endsWithKeyword(keyword string) bool {
	before, ok := bytes.CutSuffix(bytes.TrimRight(s.out, " \t\r\n"), []byte(keyword))
	if !ok || len(before) == 0 {
		return ok
	}
	return !token.IsIdentifier("x"+string(before[len(before)-1:])) && before[len(before)-1] < 0x80
}

// blockLength returns the length of src up to and including the brace that closes an open block.
func blockLength(src []byte) int {
	rest := src
	for depth := 1; depth > 0 && len(rest) > 0; {
		switch rest[0] {
		case '{':
			depth++
		case '}':
			depth--
		}
		_, rest = cutPiece(rest)
	}
	return len(src) - len(rest)
}

func isComment(src []byte) bool {
	return len(src) > 1 && src[0] == '/' && (src[1] == '/' || src[1] == '*')
}

var startsPiece = [256]bool{'/': true, '"': true, '`': true, '\'': true, '{': true, '}': true}

// cutPiece cuts a comment, a string or rune literal, a brace, or a run of other code from src.
func cutPiece(src []byte) (piece, rest []byte) {
	n := 1
	switch first := src[0]; {
	case isComment(src) && src[1] == '/':
		line, _, _ := bytes.Cut(src, []byte("\n"))
		n = len(line)
	case isComment(src):
		text, _, _ := bytes.Cut(src[2:], []byte("*/"))
		n = len(text) + len("/**/")
	case first == '`':
		text, _, _ := bytes.Cut(src[1:], []byte("`"))
		n = len(text) + len("``")
	case first == '"', first == '\'':
		for ; n < len(src) && src[n] != first; n++ {
			if src[n] == '\\' {
				n++
			}
		}
		n++
	case !startsPiece[first]:
		for n < len(src) && !startsPiece[src[n]] {
			n++
		}
	}

	n = min(n, len(src))
	return src[:n], src[n:]
}
