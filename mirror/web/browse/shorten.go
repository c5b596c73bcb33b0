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

// shortener removes function bodies and long values from Go source, and keeps the line numbers.
// A syntax tree can take 50 times the memory of its source, and documentation needs little of it.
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

// shorten strips function bodies and long values from src, and returns the result and its token
// count. It fails if the count exceeds budget. If keepAll is true, it only checks the limits.
func shorten(src []byte, budget int, keepAll bool) ([]byte, int, error) {
	if bytes.Count(src, []byte("\n")) > maxLines {
		return nil, 0, ErrTooLarge
	}

	s := &shortener{src: src, file: token.NewFileSet().AddFile("", -1, len(src))}
	s.scanner.Init(s.file, src, nil, scanner.ScanComments)

	var decl token.Token // the keyword of the current declaration
	var open []int       // stack of the nesting depth at each unclosed bracket
	nesting := 0
	for s.next(); s.tok != token.EOF; s.next() {
		declaresValues := decl == token.VAR || decl == token.CONST
		switch {
		case s.tok == token.IDENT && len(s.lit) > maxName:
			return nil, 0, errName
		case keepAll:
		case len(open) == 0 && s.prev == token.SEMICOLON:
			decl = s.tok
		case len(open) == 0 && decl == token.FUNC && s.opensBlock():
			s.skipBody()
			continue
		case len(open) <= 1 && declaresValues && s.tok == token.ASSIGN:
			s.skipValue()
		}

		// Each token can deepen the tree, as in a+b+c, until a comma or semicolon ends the expression.
		nesting++
		switch depthChange(s.tok) {
		case 1:
			// A bracket counts more toward the nesting limit, because go/printer indents each
			// level.
			nesting += 10
			open = append(open, nesting)
		case -1:
			if last := len(open) - 1; last >= 0 {
				nesting, open = open[last]-10, open[:last]
			}
		}
		if s.tok == token.SEMICOLON || s.tok == token.COMMA {
			nesting = 0
			if len(open) > 0 {
				nesting = open[len(open)-1]
			}
		}

		if nesting > maxNesting {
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
		s.offset, s.tok, s.lit = s.file.Offset(pos), tok, lit
		s.tokens++
		if tok != token.COMMENT {
			return
		}
	}
}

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

// skipBody moves from the opening brace of a function to the closing one.
func (s *shortener) skipBody() {
	start, tokens := s.offset+1, s.tokens
	for depth := 1; depth > 0 && s.tok != token.EOF; depth += depthChange(s.tok) {
		s.next()
	}

	// Keep a short body if it contains a BUG note, because the documentation lists such notes.
	if s.offset-start > maxValue || !bytes.Contains(s.src[start:s.offset], []byte("BUG(")) {
		s.replace(start, "")
		s.tokens = tokens + 1
	}
}

// skipValue moves from an equals sign to the token after the values.
func (s *shortener) skipValue() {
	start, tokens := s.offset+1, s.tokens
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

	if literal > 0 && literal-start < 200 {
		s.replace(literal, elided+"}")
	} else {
		s.replace(start, elided)
	}
	s.tokens = tokens + 100
}

// replace substitutes text for the source between start and the current token. It keeps the
// newlines, so that line numbers do not change.
func (s *shortener) replace(start int, text string) {
	s.out = append(append(s.out, s.src[s.copied:start]...), text...)
	s.out = append(s.out, bytes.Repeat([]byte("\n"), bytes.Count(s.src[start:s.offset], []byte("\n")))...)
	s.copied = s.offset
}
