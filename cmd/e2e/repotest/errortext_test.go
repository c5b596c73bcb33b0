package repotest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// mayMatchErrorText lists the files that search or cut the text of an error, with the reason.
var mayMatchErrorText = map[string]string{
	"cmd/internal/cli/login.go":        "output of the go command",
	"cmd/internal/config/warnings.go":  "finds flag names, in any wording",
	"mirror/artifact/errors.go":        "responses of other proxies",
	"mirror/artifact/errortext.go":     "renders errors for people",
	"mirror/auth/oidc/oidc.go":         "errors of go-jose",
	"mirror/base/egress/transport.go":  "errors of net/http",
	"mirror/base/textfile/yaml.go":     "errors of the YAML parser",
	"mirror/store/bucket/s3/errors.go": "responses of the bucket",
	"mirror/upstream/git/ssh.go":       "errors of package os",
	"mirror/warm/modlist/gomod.go":     "errors of x/mod",

	"mirror/store/bucket/azure/identity.go": "errors of azidentity",
}

func TestNoCodeMatchesErrorText(t *testing.T) {
	forProductFiles(t, func(name, source string) {
		if mayMatchErrorText[name] != "" || !strings.Contains(source, ".Error()") {
			return
		}
		for _, position := range errorTextMatches(t, name, source) {
			t.Errorf("%v depends on the text of an error; use errors.Is, a type or an error code", position)
		}
	})
}

func TestErrorTextMatchesAreFound(t *testing.T) {
	for code, want := range map[string]int{
		`strings.Contains(err.Error(), "x")`:                     1,
		`s := strings.ToLower(err.Error()); strings.Cut(s, ":")`: 1,
		`pattern.MatchString(err.Error())`:                       1,
		`_ = err.Error() == "x"`:                                 1,
		`switch err.Error() {}`:                                  1,
		`_ = err.Error() != lastLogged`:                          0,
		`log(err.Error()); strings.Cut(s, ":")`:                  0,
	} {
		if got := errorTextMatches(t, "p.go", "package p; func f() {"+code+"}"); len(got) != want {
			t.Errorf("%s: got findings %v, want %d", code, got, want)
		}
	}
}

var textMatcher = regexp.MustCompile(
	`^strings\.(Contains|(Has|Cut|Trim)(Prefix|Suffix)|Cut|(Last)?Index|Split\w*|EqualFold)$|\.(Match|Find\w*)String\w*$`)

// errorTextMatches returns the places in a Go file that search, cut or compare the result of an
// Error method. It follows variables within a function, but no calls and no fields.
func errorTextMatches(t *testing.T, name, source string) (found []token.Position) {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	holdsText := map[string]bool{}
	var isText func(ast.Expr) bool
	isText = func(e ast.Expr) bool {
		switch e := e.(type) {
		case *ast.Ident:
			return holdsText[e.Name]
		case *ast.CallExpr:
			return strings.HasSuffix(types.ExprString(e), ".Error()") || slices.ContainsFunc(e.Args, isText)
		}
		return false
	}

	for node := range ast.Preorder(file) {
		matches := false
		switch node := node.(type) {
		case *ast.FuncDecl:
			clear(holdsText)
		case *ast.AssignStmt:
			if isText(node.Rhs[0]) {
				holdsText[types.ExprString(node.Lhs[0])] = true
			}
		case *ast.CallExpr:
			matches = textMatcher.MatchString(types.ExprString(node.Fun)) && slices.ContainsFunc(node.Args, isText)
		case *ast.BinaryExpr:
			literal, ok := node.Y.(*ast.BasicLit)
			isComparison := node.Op == token.EQL || node.Op == token.NEQ
			matches = isComparison && ok && literal.Value != `""` && isText(node.X)
		case *ast.SwitchStmt:
			matches = isText(node.Tag)
		}
		if matches {
			found = append(found, files.Position(node.Pos()))
		}
	}
	return found
}
