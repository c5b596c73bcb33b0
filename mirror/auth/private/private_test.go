package private

import (
	"fmt"
	"slices"
	"testing"
)

func list(t *testing.T, entries ...Entry) *List {
	t.Helper()
	l, err := New(entries...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestMostSpecificEntryDecides(t *testing.T) {
	l := list(t, Entry{Match: "github.com/acme", Served: true}, Entry{Match: "github.com/acme/oss-*", Public: true}, Entry{Match: "git.corp.example/*/*", Served: true},
		Entry{Match: "github.com/*/secret"}, Entry{Match: "github.com/ACME/secret/", Anyone: true, Served: true})
	for path, want := range map[string]string{
		"github.com/acme":                "github.com/acme",
		"github.com/Acme/app/v2":         "github.com/acme",
		"github.com/acme/oss-tools/cmd":  "github.com/acme/oss-*",
		"github.com/acme/secret":         "github.com/ACME/secret/",
		"github.com/other/secret/x":      "github.com/*/secret",
		"github.com/other/public":        "",
		"github.com/acmes":               "",
		"git.corp.example/team":          "",
		"git.corp.example/team/app/deep": "git.corp.example/*/*",
	} {
		got := ""
		if e := l.Of(path); e != nil {
			got = e.Match
		}
		if got != want {
			t.Errorf("Of(%q) = %q, want %q", path, got, want)
		}
	}
}

func TestEntriesThatOverlap(t *testing.T) {
	entries := []Entry{
		{Match: "a.io/*/*", Served: true, Anyone: true}, {Match: "a.io"}, {Match: "a.io/hr"}, {Match: "a.io/dev", Served: true},
		{Match: "a.io/hr/handbook", Served: true}, {Match: "a.io/*/docs", Public: true}, {Match: "a.io/*/keys"},
		{Match: "a.io/x/app.git", Served: true, Anyone: true}, {Match: "a.io/x/app", Served: true},
		{Match: "a.io/x/lib.git", Served: true}, {Match: "a.io/x/lib", Served: true},
	}
	for range 2 {
		l := list(t, entries...)
		for path, want := range map[string]string{
			"a.io/shop/lib": "a.io/*/*", "a.io/shop": "a.io", "a.io/hr/payroll": "a.io/hr", "a.io/HR.git/payroll": "a.io/hr",
			"a.io/dev/tool": "a.io/dev", "a.io/hr/handbook.git": "a.io/hr/handbook", "a.io/hr/docs": "a.io/hr",
			"a.io/dev/docs": "a.io/*/docs", "a.io/dev/keys.git": "a.io/*/keys", "a.io/x/app.git": "a.io/x/app",
			"a.io/x/lib": "a.io/x/lib", "a.io/x/lib.git/v2": "a.io/x/lib.git",
		} {
			if got := l.Of(path).Match; got != want {
				t.Errorf("Of(%q) = %q, want %q", path, got, want)
			}
		}
		slices.Reverse(entries)
	}
}

func TestReview(t *testing.T) {
	l := list(t, Entry{Match: "a.io/*/*", Served: true, Anyone: true}, Entry{Match: "a.io/hr"}, Entry{Match: "a.io/*/docs", Public: true},
		Entry{Match: "b.io/app", Served: true}, Entry{Match: "b.io/app.git", Served: true, Anyone: true},
		Entry{Match: "c.io/lib", Served: true}, Entry{Match: "c.io/lib.git", Served: true},
		Entry{Match: "*.d.io/[a-c]?"}, Entry{Match: "d.io/a:*"}, Entry{Match: "gopkg.in/user"}, Entry{Match: "git*/v1"}, Entry{Match: "192.0.2.1"},
		Entry{Match: "192.0.2.2", Served: true}, Entry{Match: "192.0.2.3", Served: true, Pages: true})
	var got []string
	for _, r := range l.Review() {
		got = append(got, fmt.Sprint(r))
	}
	want := []string{
		"{a.io/*/* read by anyone [] }", "{a.io/hr refused [a.io/*/* a.io/*/docs] }", "{a.io/*/docs public [a.io/*/*] }",
		"{b.io/app needs a permission [b.io/app.git] }", "{b.io/app.git read by anyone [] the entry b.io/app takes precedence for all its modules}",
		"{c.io/lib needs a permission [c.io/lib.git] }", "{c.io/lib.git needs a permission [] }",
		"{*.d.io/[a-c]? refused [] }", "{d.io/a:* refused [] no module path matches it}", "{gopkg.in/user refused [] }", "{git*/v1 refused [] }",
		"{192.0.2.1 refused [] }", "{192.0.2.2 needs a permission [] }",
		"{192.0.2.3 needs a permission [] " + (*Entry)(nil).CheckHost("192.0.2.3").Error() + "}",
	}
	if !slices.Equal(got, want) {
		t.Errorf("Review = %q, want %q", got, want)
	}
}

func TestNamesThatAreHidden(t *testing.T) {
	l := list(t, Entry{Match: "github.com/acme", Served: true}, Entry{Match: "github.com/acme/oss-*", Public: true}, Entry{Match: "git.corp.example/*/*"},
		Entry{Match: "open.example/a/b", Public: true})
	for path, want := range map[string]bool{
		"github.com": true, "github.com/acme": true, "github.com/acme/x": true, "github.com/acme/oss-x": false, "github.com/other": false,
		"git.corp.example": true, "git.corp.example/team": true, "git.corp.example/team/x": true, "open.example/a": false, "open.example": false,
	} {
		if got := l.IsHidden(path); got != want {
			t.Errorf("IsHidden(%q) = %v, want %v", path, got, want)
		}
	}
	if l := (*List)(nil); l.IsHidden("github.com/acme") || l.Of("github.com/acme") != nil || !l.IsEmpty() {
		t.Error("a nil List has entries")
	}
}

func TestPatternsThatAreRefused(t *testing.T) {
	for _, entries := range [][]Entry{{{Match: ""}}, {{Match: "a.example/[x"}}, {{Match: "a.example//x"}}, {{Match: "a.example,b.example"}}, {{Match: "a.example/x"}, {Match: "A.example/x/"}}} {
		if _, err := New(entries...); err == nil {
			t.Errorf("New(%v) gives no error", entries)
		}
	}
	if l := Refused("a.example/x/,A.example/x,b.example/[,,c.example"); !l.IsConfigured("a.example/x/y") || !l.IsConfigured("c.example") || l.IsConfigured("b.example") {
		t.Error("Refused does not take the patterns that the go command takes")
	}
}

func TestNeedLogin(t *testing.T) {
	open, closed := Entry{Match: "a.example", Served: true, Anyone: true}, Entry{Match: "b.example", Served: true}
	for _, tt := range []struct {
		entries []Entry
		want    bool
	}{{nil, false}, {[]Entry{open, {Match: "c.example"}, {Match: "d.example", Public: true}}, false}, {[]Entry{open, closed}, true}} {
		if got := list(t, tt.entries...).NeedLogin(); got != tt.want {
			t.Errorf("%v: %v, want %v", tt.entries, got, tt.want)
		}
	}
}
