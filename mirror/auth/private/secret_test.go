package private

import (
	"reflect"
	"testing"
)

func TestMayNameModule(t *testing.T) {
	for pattern, want := range map[string]bool{
		"git.example.com":                  false,
		"*.example.com":                    false,
		"git.example.com/*/*":              false,
		"GitHub.com/acme/":                 false,
		"gitlab.com/acme/*/*.git":          false,
		"dev.azure.com/acme/*/_git/*":      false,
		"git.example.com/takeover":         true,
		"git.example.com/*/takeover":       true,
		"github.com/acme/takeover-*":       true,
		"dev.azure.com/acme/takeover/_git": true,
	} {
		if got := MayNameModule(pattern); got != want {
			t.Errorf("MayNameModule(%q) = %v, want %v", pattern, got, want)
		}
	}
}

func TestAnonymous(t *testing.T) {
	host, secret := Entry{Match: "a.example", Served: true}, Entry{Match: "a.example/x/takeover", Served: true}
	for name, tt := range map[string]struct {
		entries []Entry
		want    Anonymous
	}{
		"one repository":         {[]Entry{secret}, Anonymous{IsPartial: true}},
		"covered by its host":    {[]Entry{host, secret}, Anonymous{Served: []string{host.Match}}},
		"bare pattern":           {[]Entry{{Match: secret.Match}}, Anonymous{}},
		"exception to a secret":  {[]Entry{secret, {Match: secret.Match + "/sdk", Public: true}}, Anonymous{IsPartial: true}},
		"readable without token": {[]Entry{{Match: secret.Match, Served: true, Anyone: true}}, Anonymous{Served: []string{secret.Match}}},
		"below an exception": {
			[]Entry{host, {Match: "a.example/x", Public: true}, secret},
			Anonymous{Served: []string{host.Match}, Public: []string{"a.example/x"}, IsPartial: true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := New(tt.entries...)
			if err != nil {
				t.Fatal(err)
			}
			if got := l.Anonymous(); !reflect.DeepEqual(got, tt.want) {
				t.Errorf("Anonymous() = %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestConceal(t *testing.T) {
	l, err := New(
		Entry{Match: "a.example/go/open", Served: true, Anyone: true},
		Entry{Match: "a.example/go/secret-*", Served: true},
		Entry{Match: "a.example/go", Served: true},
		Entry{Match: "a.example", Served: true})
	if err != nil {
		t.Fatal(err)
	}

	for text, want := range map[string]string{
		"the source of a.example/go is down": "the source of entry 2 is down",
		`{"a.example/go/secret-*": true}`:    `{"entry 4": true}`,
		"https://b.example/a.example/go":     "https://b.example/entry 2",
		"a.example and a.example/go/open":    "a.example and a.example/go/open",
		"https://a.example/goproxy":          "https://a.example/goproxy",
	} {
		if got := l.Conceal(text); got != want {
			t.Errorf("Conceal(%q) = %q, want %q", text, got, want)
		}
	}
}
