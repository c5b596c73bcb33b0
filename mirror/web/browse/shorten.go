package browse

import (
	"bytes"
	"errors"
	"go/scanner"
	"go/token"
)

const (
	maxName    = 500       // maximum length of an identifier, in bytes
	maxValue   = 8 << 10   // initial values longer than this many bytes are elided
	maxNesting = 1000      // maximum depth of a declaration's syntax tree, estimated from its tokens
	maxLines   = 1_500_000 // maximum number of lines per file; the scanner keeps 8 bytes for each
)

// elided is the placeholder identifier that replaces a long value.
const elided = "_ǃelided"

var (
	errName    = errors.New("a name is too long")
	errNesting = errors.New("it is nested too deeply")
	errBudget  = errors.New("the package is too large")
)

// shortener removes function bodies and long values from Go source, and keeps the line numbers. A
// syntax tree can take 50 times the memory of its source, and documentation needs only the
// declarations.
type shortener struct {
	scanner scanner.Scanner
	file    *token.File
	src     []byte
	out     []byte
	copied  int // offset in src up to which the output has been written

	offset    int // where tok starts in src
	tok, prev token.Token
	lit       string
	tokens    int // number of tokens kept so far, comments included
}

// shortenMode selects whether shorten changes the source.
type shortenMode int

const (
	stripBodies shortenMode = iota // remove function bodies and long values
	checkOnly                      // keep all the source, and only check the limits
)

// shorten strips function bodies and long values from src, unless mode is checkOnly. It returns the
// result and its token count. It fails if that count exceeds budget, or if src exceeds a limit.
func shorten(src []byte, budget int, mode shortenMode) ([]byte, int, error) {
	if bytes.Count(src, []byte("\n")) > maxLines {
		return nil, 0, ErrTooLarge
	}

	s := &shortener{src: src, file: token.NewFileSet().AddFile("", -1, len(src))}
	s.scanner.Init(s.file, src, nil, scanner.ScanComments)

	var keyword token.Token // the keyword of the current declaration
	var nesting nestingEstimate
	for s.next(); s.tok != token.EOF; s.next() {
		if s.tok == token.IDENT && len(s.lit) > maxName {
			return nil, 0, errName
		}

		if mode == stripBodies {
			openBrackets := len(nesting.brackets)
			declaresValues := keyword == token.VAR || keyword == token.CONST
			switch {
			case openBrackets == 0 && s.prev == token.SEMICOLON:
				keyword = s.tok
			case openBrackets == 0 && keyword == token.FUNC && s.opensBlock():
				s.skipBody()
				continue
			case openBrackets <= 1 && declaresValues && s.tok == token.ASSIGN:
				s.skipValue()
			}
		}

		nesting = nesting.after(s.tok)
		if nesting.depth > maxNesting {
			return nil, 0, errNesting
		}
		if s.tokens > budget {
			break
		}
	}

	if s.tokens > budget {
		return nil, 0, errBudget
	}
	if s.scanner.ErrorCount > 1000 { // the parser would keep all these errors in memory
		return nil, 0, errors.New("it has too many characters that are not valid in Go")
	}
	return append(s.out, src[s.copied:]...), s.tokens, nil
}

// next reads the next token that is not a comment.
func (s *shortener) next() {
	s.prev = s.tok
	for {
		pos, tok, lit := s.scanner.Scan()
		s.offset = s.file.Offset(pos)
		s.tok, s.lit = tok, lit
		s.tokens++
		if tok != token.COMMENT {
			return
		}
	}
}

// nestingEstimate estimates the depth of a syntax tree from its tokens, without building the tree.
type nestingEstimate struct {
	depth    int
	brackets []int // stack of the depth at each unclosed bracket
}

// after returns the estimate after one more token. Each token can deepen the tree, as in a+b+c,
// until a comma or semicolon ends the expression.
func (n nestingEstimate) after(tok token.Token) nestingEstimate {
	// A bracket counts extra, because go/printer indents all lines inside, which enlarges the page.
	const bracketCost = 10

	n.depth++
	innermost := len(n.brackets) - 1
	switch {
	case depthChange(tok) > 0:
		n.depth += bracketCost
		n.brackets = append(n.brackets, n.depth)
	case depthChange(tok) < 0 && innermost >= 0:
		n.depth = n.brackets[innermost] - bracketCost
		n.brackets = n.brackets[:innermost]
	case tok == token.SEMICOLON || tok == token.COMMA:
		n.depth = 0
		if innermost >= 0 {
			n.depth = n.brackets[innermost]
		}
	}
	return n
}

// depthChange returns 1 for an opening bracket, -1 for a closing bracket, and 0 for other tokens.
func depthChange(tok token.Token) int {
	switch tok {
	case token.LPAREN, token.LBRACK, token.LBRACE:
		return 1
	case token.RPAREN, token.RBRACK, token.RBRACE:
		return -1
	}
	return 0
}

// opensBlock reports whether the current token opens a body or a literal, rather than a type.
func (s *shortener) opensBlock() bool {
	return s.tok == token.LBRACE && s.prev != token.STRUCT && s.prev != token.INTERFACE
}

// skipBody advances from the opening brace of a function to the closing brace, and removes the code
// between them from the output.
func (s *shortener) skipBody() {
	start := s.offset + 1
	tokensBefore := s.tokens
	for depth := 1; depth > 0 && s.tok != token.EOF; depth += depthChange(s.tok) {
		s.next()
	}

	// Keep a short body if it contains a BUG note, because the documentation lists such notes.
	if s.offset-start > maxValue || !bytes.Contains(s.src[start:s.offset], []byte("BUG(")) {
		s.replace(start, "")
		s.tokens = tokensBefore + 1 // only the closing brace is kept
	}
}

// skipValue advances from the equals sign of a const or var declaration to the token after its
// values. If the values are longer than maxValue, it replaces them with a placeholder.
func (s *shortener) skipValue() {
	start := s.offset + 1
	tokensBefore := s.tokens
	literal := 0 // offset just after the first literal's opening brace, or 0 if there is none
	for depth := 0; s.tok != token.EOF; {
		s.next()
		if depth == 0 && literal == 0 && s.opensBlock() {
			literal = s.offset + 1
		}
		depth += depthChange(s.tok)
		if depth < 0 || depth == 0 && s.tok == token.SEMICOLON {
			break
		}
	}
	if s.offset-start <= maxValue {
		return
	}

	// If the value starts with a short type, as in "[]byte{...}", keep the type and the braces.
	if literal > 0 && literal-start < 200 {
		s.replace(literal, elided+"}")
	} else {
		s.replace(start, elided)
	}
	s.tokens = tokensBefore + 100 // an estimate for the part of the value that is kept
}

// replace substitutes text for the source between start and the current token. It keeps the
// newlines, so that line numbers do not change.
func (s *shortener) replace(start int, text string) {
	s.out = append(append(s.out, s.src[s.copied:start]...), text...)
	s.out = append(s.out, bytes.Repeat([]byte("\n"), bytes.Count(s.src[start:s.offset], []byte("\n")))...)
	s.copied = s.offset
}
