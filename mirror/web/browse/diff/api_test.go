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
			"const B K = 2; const C K = 1"},
		"hidden insertion":  {"const (a = 1 << iota; B)", "const (a = 1 << iota; _; c; B)", "const B = 8"},
		"two in a line":     {"const (a, b = iota, 1; C, D)", "const (a, b = iota, 2; C, D)", "const D = 2"},
		"unexported source": {"const n = 1; const A = n * x.S", "const n = 2; const A = n * x.S", "const A = 2 * x.S"},
		"foreign base":      {"const (a = x.K(iota); B)", "const (a = x.K(iota); _; B)", "const B = x.K(2)"},
		"spaces in a text":  {`const A = "a b"`, `const A = "a  b"`, `const A = "a  b"`},
		"type of constant":  {"const A = 1", "const A int8 = 1", "const A int8 = 1"},
		"kind of constant":  {"const A = 1", "const A = 1.0", "const A = 1.0"},
		"written out":       {"type k int; const (A k = iota; B)", "type k int; const B, A = k(1), k(0x0)", ""},
		"same arithmetic": {`const A, B, C, D = 7 / 2, float64(7) / 2, ^uint8(1), len("a" + "b") > 1`,
			"const A, B, C, D = 3, float64(3.5), uint8(254), true", ""},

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

func TestConstantChangesThroughOtherPackages(t *testing.T) {
	t.Parallel()
	version := func(n string) texts {
		return texts{
			"a.go":            "package m\nimport x \"a.org/m/internal/b\"\nconst Max, Min = x.B + 1, 0",
			"internal/b/b.go": "package b\nimport \"a.org/m/internal/c\"\nconst B = 10 * c.C",
			"internal/c/c.go": "package c\nconst C = " + n,
		}
	}

	if got := newDecls(reportOf(t, version("1"), version("2"))); got != "const Max = 21" {
		t.Errorf("got %q", got)
	}
}

func TestConstantChangesThroughEachKindOfImport(t *testing.T) {
	t.Parallel()
	for _, decls := range []string{
		`import "a.org/m/internal/go-lib"; const Max = lib.C`,
		`import . "a.org/m/internal/go-lib"; const Max = C`,
	} {
		from, to := source(decls), source(decls)
		from["internal/go-lib/c.go"] = "package lib\nconst C = 1"
		to["internal/go-lib/c.go"] = "package lib\nconst C = 2"

		if got := newDecls(reportOf(t, from, to)); got != "const Max = 2" {
			t.Errorf("%s: got %q", decls, got)
		}
	}
}

// A constant that cannot be computed is named, and does not hide the change beside it.
func TestHostileConstants(t *testing.T) {
	t.Parallel()
	chain := func(first, op string, n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, "const c%d = c%d %s c%[2]d\n", i+1, i, op)
		}
		return fmt.Sprintf("%sconst c0, A = %s, c%d", &b, first, n)
	}

	for name, decls := range map[string]string{
		"doubled text":    chain(`"x"`, "+", 60),
		"doubled formula": chain("x.Y", "+", 60),
		"squared number":  chain("3", "*", 60),
		"deep chain":      chain("1", "|", 6000),
		"shift":           "const A = 1 << 40_000_000_000",
		"exponent":        "const A = 1e600000000 + 1",
		"cycle":           "const A, b = b, A",
		"division":        "const A = 1 / 0",
		"long text":       `const A = "` + strings.Repeat("x", 10_000) + `"`,
	} {
		r := reportOf(t, source(decls+"\nconst (_ = iota; Z)"), source(decls+"\nconst (_ = iota; _; Z)"))
		if got := newDecls(r); got != "const Z = 2" || !strings.Contains(fmt.Sprint(r.Limits), "value of A") {
			t.Errorf("%s: got %q, limits %q", name, got, r.Limits)
		}
	}
}
