package diff

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func reportOf(t *testing.T, from, to texts) *Report {
	t.Helper()
	r, err := compare(t.Context(), open(t, from), open(t, to), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func source(decls string) texts { return texts{"a.go": "package m\n" + decls + "\n"} }

// newDecls returns the declarations that r lists as changed or added.
func newDecls(r *Report) string {
	var decls []string
	for _, p := range r.API {
		for _, s := range p.Symbols {
			decls = append(decls, s.To)
		}
	}
	return strings.Join(decls, "; ")
}

func TestChangesOfTheAPI(t *testing.T) {
	t.Parallel()
	const generic = "type T[K, V any] struct{}; "
	for name, c := range map[string]struct{ from, to, want string }{
		"moved constant": {"type K int; const (A K = iota; B; C)", "type K int; const (A K = iota; C; B)",
			"const B K = iota // iota = 2; const C K = iota // iota = 1"},
		"hidden insertion": {"const (a = 1 << iota; B)", "const (a = 1 << iota; _; c; B)",
			"const B = 1 << iota // iota = 3"},
		"two in a line":     {"const (a, b = iota, 1; C, D)", "const (a, b = iota, 2; C, D)", "const D = 2"},
		"unexported source": {"const n = 1; const A = n * x.S", "const n = 2; const A = n * x.S", "const n = 2"},
		"spaces in a text":  {`const A = "a b"`, `const A = "a  b"`, `const A = "a b"`},
		"type of constant":  {"const A = 1", "const A int8 = 1", "const A int8 = 1"},
		"kind of constant":  {"const A = 1", "const A = 1.0", "const A = 1.0"},
		"split text":        {`const A = "ab"`, "const A = \"a\" + // first\n\"b\"", ""},

		"parameters": {"func F(a, b int, f func(x int)) (err error)", "func F(int, int, func(int)) error", ""},
		"members": {"type I interface{ M(a int) }; type S struct{ F func(a int) }; type H func(a int)",
			"type I interface{ M(b int) }; type S struct{ F func(b int) }; type H func(b int)", ""},
		"variables":       {"var F func(a int); var G = func(a int) {}", "var F func(int); var G = func(b int) {}", ""},
		"receiver":        {generic + "func (t T[K, V]) M(K)", generic + "func (T[A, _]) M(A)", ""},
		"type parameters": {"func F[T any](T); type S[T any] []T", "func F[E any](E); type S[E any] []E", ""},
		"empty interface": {"func F(interface{})", "func F(any)", ""},

		"one more":       {"func F(a int)", "func F(a, b int)", "func F(a, b int)"},
		"result":         {"func F(int)", "func F() int", "func F() int"},
		"variadic":       {"func F([]int)", "func F(...int)", "func F(...int)"},
		"direction":      {"var C chan int", "var C <-chan int", "var C <-chan int"},
		"field name":     {"func F(struct{ A int })", "func F(struct{ B int })", "func F(struct{ B int })"},
		"alias":          {"type T int", "type T = int", "type T = int"},
		"pointer":        {"type T int; func (T) M()", "type T int; func (*T) M()", "func (*T) M()"},
		"other position": {generic + "func (T[K, V]) M(K)", generic + "func (T[V, K]) M(K)", "func (T[V, K]) M(K)"},
	} {
		r := reportOf(t, source(c.from), source(c.to))
		if got := newDecls(r); got != c.want || len(r.Limits) > 0 {
			t.Errorf("%s: got %q, limits %q; want %q", name, got, r.Limits, c.want)
		}
	}
}

func TestChangesOfGenericMethods(t *testing.T) {
	t.Parallel()
	const box, old = "type Box[K any] struct{}\n", "func (Box[K]) Get[V any](K) V"
	for name, c := range map[string]struct {
		to      string
		changed bool
	}{
		"narrower constraint": {"func (Box[K]) Get[V comparable](K) V", true},
		"one more parameter":  {"func (Box[K]) Get[V, W any](K) V", true},
		"swapped parameters":  {"func (Box[K]) Get[V any](V) K", true},
		"renamed parameters":  {"func (Box[V]) Get[E any](V) E", false},
	} {
		want := ""
		if c.changed {
			want = c.to
		}

		if got := newDecls(reportOf(t, source(box+old+" {}"), source(box+c.to+" {}"))); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

// listed returns the changes in r, such as "removed impl.Client.Close via Client".
func listed(r *Report) string {
	var lines []string
	for _, p := range r.API {
		for _, s := range p.Symbols {
			lines = append(lines, strings.TrimSuffix(fmt.Sprint(s.Change, " ", s.Name, " via ", s.Via), " via "))
		}
	}
	return strings.Join(lines, "; ")
}

func TestHiddenChangeNamesTheExportedName(t *testing.T) {
	t.Parallel()
	version := func(methods string) texts {
		return texts{
			"a.go":                  "package m\nimport \"a.org/m/internal/impl\"\ntype Client = impl.Client",
			"internal/impl/impl.go": "package impl\ntype Client struct{}\n" + methods,
		}
	}

	got := listed(reportOf(t, version("func (Client) Close() {}"), version("")))
	if want := "removed impl.Client.Close via Client"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMovedMembersAreNotRemoved(t *testing.T) {
	t.Parallel()
	from := source("type T struct{ F int }; func (T) M() {}")
	for to, want := range map[string]string{
		"type T struct{ B }; type B struct{ F int }; func (B) M() {}": "changed T.F; changed T.M; " +
			"added B; added B.F; added B.M; added T.B",
		"type T = b; type b struct{ F int }; func (b) M() {}": "changed T",
	} {
		if got := listed(reportOf(t, from, source(to))); got != want {
			t.Errorf("%s: got %q, want %q", to, got, want)
		}
	}
}

func TestChangeOnOnePlatformNamesIt(t *testing.T) {
	t.Parallel()
	from, to := source(""), source("")
	from["a_windows_arm64.go"] = "//go:build a || b\n\npackage m\nfunc F() {}"

	r := reportOf(t, from, to)
	const want = "func F() //go:build (a || b) && arm64 && windows"
	if listed(r) != "removed F" || r.API[0].Symbols[0].From != want {
		t.Errorf("got %+v, want the removal of %q", r.API, want)
	}
}

func TestAPIIsIncompleteIfItDependsOnWhatWasNotCompared(t *testing.T) {
	t.Parallel()
	const goMod = "module a.org/m\nrequire b.org/dep %s\nrequire b.org/other v1.0.0\n"
	for name, c := range map[string]struct{ decls, want string }{
		"an upgraded module":          {`import "b.org/dep/p"; type T = p.T`, "those too: b.org/dep/p."},
		"through an internal package": {`import "a.org/m/internal/uses"; var V uses.T`, "those too: b.org/dep."},
		"a module that may expose it": {`import "b.org/other"; type T struct{ other.T }`, "of a changed requirement: b.org/other."},
		"a syntax error":              {`import "b.org/dep/p"; func (`, "has an error"},

		"only in a function":   {`import "b.org/dep/p"; func F() { p.F() }`, ""},
		"the standard library": {`import "io"; type T = io.Reader`, ""},
	} {
		from, to := source(c.decls), source(c.decls)
		for version, files := range map[string]texts{"v1.0.0": from, "v1.1.0": to} {
			files["go.mod"] = fmt.Sprintf(goMod, version)
			files["internal/uses/a.go"] = `package uses; import "b.org/dep"; type T struct{ dep.T }`
		}

		r := reportOf(t, from, to)
		if r.APIIncomplete != (c.want != "") || !strings.Contains(fmt.Sprint(r.Limits), c.want) {
			t.Errorf("%s: incomplete = %v, limits %q; want %q", name, r.APIIncomplete, r.Limits, c.want)
		}
	}
}

func TestAPIIsIncompleteAfterOtherChangesOfGoMod(t *testing.T) {
	t.Parallel()
	const plain = "module a.org/m\n"
	for name, c := range map[string]struct{ from, to, want string }{
		"a first requirement":   {plain, plain + "require b.org/dep v1.1.0", "those too: b.org/dep."},
		"another module path":   {plain, "module c.org/m", "declares the path c.org/m"},
		"a corrected path":      {"module c.org/m", plain, ""},
		"a fork, for a replace": {"module c.org/m", "module c.org/m", ""},
	} {
		from, to := source(`import "b.org/dep"; type T = dep.T`), source(`import "b.org/dep"; type T = dep.T`)
		from["go.mod"], to["go.mod"] = c.from, c.to

		r := reportOf(t, from, to)
		if r.APIIncomplete != (c.want != "") || !strings.Contains(fmt.Sprint(r.Limits), c.want) {
			t.Errorf("%s: incomplete = %v, limits %q; want %q", name, r.APIIncomplete, r.Limits, c.want)
		}
	}
}

// The names in a declaration count toward the limit on memory, as the declarations themselves do.
func TestPackageWithTooManyNamesIsLeftOut(t *testing.T) {
	t.Parallel()
	to := source("")
	for _, name := range []string{"B", "C"} {
		to[name+".go"] = "package m\nfunc " + name + "(" + strings.Repeat("t,", maxFileRefs*3/4) + ")"
	}

	r := reportOf(t, source(""), to)
	if !r.APIIncomplete || !strings.Contains(fmt.Sprint(r.Limits), "C.go is left out: the package is too large") {
		t.Errorf("incomplete = %v, limits %q; want C.go to be left out", r.APIIncomplete, r.Limits)
	}
}

// Each of these takes exponential or quadratic time in a type checker, or in a careless comparison.
func TestHostileDeclarationsHideNoChange(t *testing.T) {
	t.Parallel()
	repeat := func(n int, format string) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, format, i+1, i)
		}
		return b.String()
	}

	for name, decls := range map[string]string{
		"doubled text":   `const c0, A = "x", c60;` + repeat(60, "const c%d = c%d + c%[2]d\n"),
		"doubled struct": "type t0 int; type A t60;" + repeat(60, "type t%d struct{ a, b t%d; c t%[2]d }\n"),
		"deep chain":     "type t0 int; type A t6000;" + repeat(6000, "type t%d struct{ t%d }\n"),
		"shift":          "const A = 1 << 40_000_000_000",
		"cycles":         "const A, b = b, A; type C = d; type d = C; func (d) M(); type E struct{ E }",
		"shared type":    "var " + repeat(5000, "V%d_%d, ") + "W struct{" + repeat(5000, "F%d t%d;") + "}",
		"many imports":   repeat(2000, "import \"b.org/%d/%d\"\n") + repeat(2000, "var V%d x.T%d\n"),
		"long text":      `const A = ""` + repeat(10_000, ` + "%d %d"`),
		"open literal":   "var A = [...]int{ /* `",
	} {
		from, to := source("const (_ = iota; Z)"), source("const (_ = iota; _; Z)")
		from["b.go"], to["b.go"] = "package m\n"+decls, "package m\n\n"+decls

		if got := listed(reportOf(t, from, to)); got != "changed Z" {
			t.Errorf("%s: got %q, want the change of Z", name, got)
		}
	}
}

func TestLongArrayKeepsItsLength(t *testing.T) {
	t.Parallel()
	array := func(n int) texts { return source("var A = [...]int{" + strings.Repeat("1, ", n) + "}") }
	if got := listed(reportOf(t, array(5000), array(5001))); got != "changed A" {
		t.Errorf("got %q, want the change of A", got)
	}
}

func TestComparisonWithoutTimeIsIncomplete(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a.go", "internal/a.go"} {
		from, to := texts{name: "package m; func F()"}, texts{name: "package m; func G()"}
		r, err := compare(t.Context(), open(t, from), open(t, to), 0)
		if err != nil {
			t.Fatal(err)
		}
		if !r.APIIncomplete || len(r.API) > 0 {
			t.Errorf("%s: incomplete = %v, changes %v; want true and none", name, r.APIIncomplete, r.API)
		}
	}
}
