package repotest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Only package egress makes transports and dialers, so every connection detects a dead peer.
func TestOnlyEgressMakesTransports(t *testing.T) {
	forProductFiles(t, func(name, source string) {
		if strings.HasPrefix(name, "mirror/base/egress/") {
			return
		}
		for _, finding := range strayTransports(t, name, source) {
			t.Errorf("%s; use NewTransport, Checked or NewDialer of package egress", finding)
		}
	})
}

// forProductFiles calls check for each Go file that is neither a test nor a helper of tests.
func forProductFiles(t *testing.T, check func(name, source string)) {
	t.Helper()
	checked := 0
	err := fs.WalkDir(os.DirFS(sourceDir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isForTests := name == "cmd/e2e" || strings.HasSuffix(name, "test") || entry.Name() == "testdata"
		if entry.IsDir() && (isForTests || name == "bin") {
			return fs.SkipDir
		}
		if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return nil
		}

		checked++
		source, err := os.ReadFile(filepath.Join(sourceDir, name))
		check(name, string(source))
		return err
	})
	if err != nil || checked == 0 {
		t.Fatalf("checked %d files: %v", checked, err)
	}
}

func TestStrayTransportsAreFound(t *testing.T) {
	for code, want := range map[string]int{
		`var _ = &http.Transport{}`:                            1,
		`var _ = new(web.Transport)`:                           1,
		`var _ = http.DefaultTransport`:                        1,
		`var _ = *http.DefaultClient`:                          1,
		`var _, _ = http.Get("")`:                              1,
		`var _ = &http.Client{Timeout: 1}`:                     1,
		`var _ = http.Client{Transport: nil}`:                  1,
		`var _ = http.Client{Transport: config.Transport}`:     1,
		`var _ = new(http.Client)`:                             1,
		`type T struct{ c http.Client }`:                       1,
		`var _ = httputil.ReverseProxy{}`:                      1,
		`var d net.Dialer`:                                     1,
		`var c *http.Client`:                                   0,
		`var _ = &http.Client{Transport: egress.Checked(nil)}`: 0,
	} {
		const header = `package p; import ("net"; "net/http"; web "net/http"; "net/http/httputil");`
		if got := strayTransports(t, "p.go", header+code); len(got) != want {
			t.Errorf("%s: got findings %q, want %d", code, got, want)
		}
	}
}

// connectors lists, for each package, the names that connect without package egress.
var connectors = map[string][]string{
	"net":               {"Dial", "DialTimeout", "DialTCP", "Dialer"},
	"crypto/tls":        {"Dial"},
	"net/http":          {"Transport", "DefaultTransport", "DefaultClient", "Client", "Get", "Head", "Post", "PostForm"},
	"net/http/httputil": {"ReverseProxy", "NewSingleHostReverseProxy"},

	"golang.org/x/net/http2": {"Transport"},
}

// strayTransports returns the uses of connectors in a Go file. It allows a pointer to a client, and
// a literal with a transport from package egress.
func strayTransports(t *testing.T, name, source string) (findings []string) {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	forbidden := map[string][]string{}
	for _, spec := range file.Imports {
		imported := strings.Trim(spec.Path.Value, `"`)
		localName := path.Base(imported)
		if spec.Name != nil {
			localName = spec.Name.Name
		}
		forbidden[localName] = connectors[imported]
	}

	allowed := map[ast.Node]bool{}
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.StarExpr:
			_, member := qualifiedName(node.X)
			allowed[node.X] = member == "Client"
		case *ast.CompositeLit:
			allowed[node.Type] = slices.ContainsFunc(node.Elts, setsEgressTransport)
		case *ast.SelectorExpr:
			if pkg, member := qualifiedName(node); slices.Contains(forbidden[pkg], member) && !allowed[node] {
				findings = append(findings, fmt.Sprintf("%v: %s.%s", files.Position(node.Pos()), pkg, member))
			}
		}
	}
	return findings
}

// setsEgressTransport reports whether element has the form "Transport: egress.F(…)". A variable
// does not count, because it may be nil, which selects the default transport of net/http.
func setsEgressTransport(element ast.Expr) bool {
	field, ok := element.(*ast.KeyValueExpr)
	if !ok || fmt.Sprint(field.Key) != "Transport" {
		return false
	}
	call, ok := field.Value.(*ast.CallExpr)
	if !ok {
		return false
	}

	pkg, _ := qualifiedName(call.Fun)
	return pkg == "egress"
}

// qualifiedName splits an expression such as http.Client. It returns empty strings for other forms.
func qualifiedName(expr ast.Expr) (pkg, member string) {
	if selector, ok := expr.(*ast.SelectorExpr); ok {
		if id, ok := selector.X.(*ast.Ident); ok {
			return id.Name, selector.Sel.Name
		}
	}
	return "", ""
}
