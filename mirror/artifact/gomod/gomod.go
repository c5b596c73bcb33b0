// Package gomod reads untrusted go.mod files in linear time and bounded memory.
//
// The parser of golang.org/x/mod/modfile keeps a syntax tree of up to 250 times the size of a file.
// It also copies the comment of a block for each line of the block, so 200 KB can cost 1 GB.
// [Parse] keeps no tree and no comments. Within the limits below, it accepts the same files as
// modfile.ParseLax and finds the same directives (go.dev/ref/mod#go-mod-file).
package gomod

import (
	"errors"
	"fmt"
	"go/version"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

// These limits apply to a single file. The largest known go.mod files are about 100 KB and list
// 1,500 requirements.
const (
	// MaxRead is the size in bytes of the largest file that callers should parse.
	MaxRead = 1 << 20

	// maxDirectives limits the total number of requirements and retractions.
	maxDirectives = 20_000
	// maxArgBytes limits how many bytes of directive arguments Parse copies from the input.
	maxArgBytes = 2 << 20
	// maxWords limits the number of tokens in a file passed to Shorten.
	maxWords = 50_000
)

// ErrTooLarge is wrapped by the errors returned when a file exceeds a limit.
var ErrTooLarge = errors.New("the file is too large")

// File holds the directives that take effect in a dependency's go.mod. It shares no memory with the
// input.
type File struct {
	Module  string // the module path; empty without a module line
	Go      string // the Go version, such as 1.21; empty without a go line
	Require []module.Version
	Retract Retractions

	// The go command ignores these fields in a dependency. They are only for display.
	Toolchain string // the toolchain, such as go1.24.1; empty without a toolchain line
	Indirect  []bool // whether each element of Require has the comment "// indirect"
}

// Pruned reports whether f lists all modules that its packages need, so that the go command does
// not read their go.mod files (go.dev/ref/mod#graph-pruning).
func (f *File) Pruned() bool { return version.Compare("go"+f.Go, "go1.17") >= 0 }

// Parse reads the go.mod of a dependency. It stops at the first error, which names the line.
func Parse(data []byte) (*File, error) {
	var p parser
	lex := lexer{rest: data}
	l := new(line)

	for len(lex.rest) > 0 {
		err := lex.next(l)
		if err == nil && l.count > 0 {
			err = p.statement(l)
		}
		if len(p.file.Indirect) < len(p.file.Require) { // this line added a requirement
			p.file.Indirect = append(p.file.Indirect, l.isIndirect())
		}
		if err != nil {
			return nil, fmt.Errorf("go.mod:%d: %w", lex.lineNumber, err)
		}
	}
	if p.inBlock {
		return nil, fmt.Errorf("go.mod:%d: a block has no closing parenthesis", lex.lineNumber)
	}

	p.file.Retract = merge(p.file.Retract)
	return &p.file, nil
}

// Shorten prepares a go.mod or go.work for the strict parsers of package modfile, which then need
// at most about 25 MB. It strips comments and preserves line numbers. The file name is only used in
// error messages.
func Shorten(name string, data []byte) ([]byte, error) {
	var short []byte
	var words int
	lex := lexer{rest: data}
	l := new(line)

	for len(lex.rest) > 0 {
		if err := lex.next(l); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", name, lex.lineNumber, err)
		}

		words += l.count
		if words > maxWords || len(short)+len(l.text) > MaxRead {
			return nil, fmt.Errorf("%s:%d: %w: the limit is %d words and %d MiB without comments",
				name, lex.lineNumber, ErrTooLarge, maxWords, MaxRead>>20)
		}
		short = append(append(short, l.text...), '\n')
	}

	return short, nil
}

// parser collects the directives of a file, line by line.
type parser struct {
	file      File
	hasModule bool
	inBlock   bool
	// verb is the keyword of the current parenthesized block, such as "require". It is empty if the
	// block is being skipped.
	verb     string
	argBytes int // bytes of directive arguments copied so far; see maxArgBytes
}

// statement parses a non-empty line, which either opens a block, closes one, or contains a
// directive.
func (p *parser) statement(l *line) error {
	words := l.words()
	if p.inBlock {
		if string(words[0]) != ")" {
			return p.directive(p.verb, words)
		}
		p.inBlock = false
		if l.count > 1 {
			return errors.New("want the end of the line after a closing parenthesis")
		}
		return nil
	}

	opensBlock := l.count > 1 && string(l.last[1]) == "("
	isEmptyBlock := l.count > 2 && string(l.last[0]) == "(" && string(l.last[1]) == ")"
	switch {
	case opensBlock:
		p.inBlock = true
		p.verb = ""
		if l.count == 2 && string(words[0]) != "go" {
			p.verb = verbOf(words[0])
		}
		return nil
	case isEmptyBlock:
		return nil
	case l.count == 2 && string(words[0]) == "toolchain":
		const maxNameLen = 100
		name := words[1]
		p.file.Toolchain = string(name[:min(len(name), maxNameLen)])
		return nil
	}
	return p.directive(verbOf(words[0]), words[1:])
}

// verbOf returns word as a string if it is a directive that the go command reads in a dependency's
// go.mod. Otherwise it returns "".
func verbOf(word []byte) string {
	for _, verb := range [...]string{"require", "retract", "module", "go", "ignore"} {
		if string(word) == verb {
			return verb
		}
	}
	return ""
}

// laxGo matches an obsolete form of the version in a go directive, such as 1.13-beta. The go
// command still tolerates it in a dependency's go.mod.
var laxGo = regexp.MustCompile(`^v?([1-9][0-9]*\.(?:0|[1-9][0-9]*))[^0-9].*$`)

// directive adds the directive with the given verb and arguments to the file.
func (p *parser) directive(verb string, words [][]byte) (err error) {
	if verb == "" {
		return nil
	}

	args := make([]string, 0, keptWords)
	for _, w := range words {
		p.argBytes += len(w)
		if p.argBytes > maxArgBytes {
			return fmt.Errorf("%w: its directives exceed the limit of %d MiB", ErrTooLarge, maxArgBytes>>20)
		}
		args = append(args, string(w))
	}

	f := &p.file
	switch {
	case verb == "retract":
		// The go command ignores a malformed retraction in a dependency, so it is no error here.
		if r, ok := parseInterval(args); ok {
			f.Retract = append(f.Retract, r)
		}
	case verb == "require":
		var mv module.Version
		mv, err = parseRequirement(args)
		f.Require = append(f.Require, mv)
	case len(args) != 1:
		return fmt.Errorf("%s takes exactly one argument", verb)
	case verb == "ignore":
		_, err = unquote(args[0])
	case verb == "module" && p.hasModule, verb == "go" && f.Go != "":
		return fmt.Errorf("repeated %s statement", verb)
	case verb == "module":
		p.hasModule = true
		f.Module, err = unquote(args[0])
	case verb == "go":
		if f.Go, err = parseGoVersion(args[0]); err != nil {
			return err
		}
	}

	if len(f.Require)+len(f.Retract) > maxDirectives {
		return fmt.Errorf("%w: it exceeds the limit of %d requirements and retractions", ErrTooLarge, maxDirectives)
	}
	return err
}

// parseGoVersion parses the argument of a go directive. It reduces an obsolete form such as
// 1.13-beta to its major and minor number.
func parseGoVersion(arg string) (string, error) {
	if modfile.GoVersionRE.MatchString(arg) {
		return arg, nil
	}
	m := laxGo.FindStringSubmatch(arg)
	if m == nil {
		return "", fmt.Errorf("invalid go version %.40q", arg)
	}
	return m[1], nil
}

// unquote removes the double quotes around a token, if any. It returns an error if an unquoted
// token contains a quote character.
func unquote(word string) (string, error) {
	if word[0] == '"' {
		if s, err := strconv.Unquote(word); err == nil {
			return s, nil
		}
	} else if !strings.ContainsAny(word, "\"'`") {
		return word, nil
	}
	return "", fmt.Errorf("invalid quoted string %.80q", word)
}

func parseRequirement(args []string) (module.Version, error) {
	if len(args) != 2 {
		return module.Version{}, errors.New("usage: require module/path v1.2.3")
	}

	path, pathErr := unquote(args[0])
	v, err := unquote(args[1])
	if err := errors.Join(pathErr, err); err != nil {
		return module.Version{}, err
	}

	v = module.CanonicalVersion(v)
	if _, major, ok := module.SplitPathVersion(path); !ok || v == "" || module.CheckPathMajor(v, major) != nil {
		return module.Version{}, fmt.Errorf("require %.200q: %.80q is not a version of this module", path, args[1])
	}
	return module.Version{Path: path, Version: v}, nil
}
