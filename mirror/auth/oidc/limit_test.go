package oidc

import (
	"fmt"
	"strings"
	"testing"

	"modmirror/mirror/auth"
)

// ruleOf reads a rule such as "groups=shop h.test/shop admin".
func ruleOf(text string) Rule {
	r := Rule{Claims: map[string][]string{}}
	for _, word := range strings.Fields(text) {
		switch name, pattern, isClaim := strings.Cut(word, "="); {
		case isClaim:
			r.Claims[name] = append(r.Claims[name], pattern)
		case word == "admin":
			r.Admin = true
		default:
			r.Read = append(r.Read, word)
		}
	}
	return r
}

func issuerWith(rules string) *issuer {
	i := &issuer{Issuer: Issuer{URL: "https://sso.test"}}
	for rule := range strings.SplitSeq(rules, ";") {
		i.Rules = append(i.Rules, ruleOf(rule))
	}
	return i
}

func limited(r auth.Reader, i *issuer) string {
	r, err := (&Verifier{providers: []*Provider{{issuer: i}}}).Limit(r)
	if err != nil {
		return "refused"
	}
	return fmt.Sprint(r.Read, r.Admin)
}

func TestLimit(t *testing.T) {
	t.Parallel()
	const rules, all = "h.test/{groups}; org.role=boss admin", "[h.test/Shop h.test/lib] true"
	person, err := issuerWith(rules).person(claimsOf(t,
		`"email":"a@b.test","email_verified":true,"hd":"b.test","groups":["Shop","lib"],"org":{"role":"boss"},"phone":"555"`))
	if err != nil || strings.Contains(person.Claims, "555") {
		t.Fatalf("%+v, %v", person, err)
	}
	older := person
	older.Claims = ""

	for _, tt := range []struct{ rules, want, withoutClaims string }{
		{rules, all, all},
		{"h.test/{groups}", "[h.test/Shop h.test/lib] false", "[h.test/Shop h.test/lib] false"},
		{"h.test/{groups}; org.role=chief admin", "[h.test/Shop h.test/lib] false", all},
		{"hd=b.test email=a@b.test *.test admin", all, all},
		{"h.test/lib/go h.test/hr", "[h.test/lib/go] false", "[h.test/lib/go] false"},
		{"groups=lib h.test/lib; groups=hr h.test admin", "[h.test/lib] false", all},
		{"groups=hr h.test admin", "refused", all},
	} {
		i := issuerWith(tt.rules)
		if got, gotOlder := limited(person, i), limited(older, i); got != tt.want || gotOlder != tt.withoutClaims {
			t.Errorf("%s: %s and %s, want %s and %s", tt.rules, got, gotOlder, tt.want, tt.withoutClaims)
		}
	}

	another := issuerWith(rules)
	another.URL = "https://other.test"
	if _, err := new(Verifier).Limit(person); err == nil || limited(person, another) != "refused" {
		t.Error("a token outlasts its provider")
	}
}

func TestThousandsOfGroupsKeepTheirRights(t *testing.T) {
	t.Parallel()
	groups := []any{"shop"}
	for n := range 4000 {
		groups = append(groups, fmt.Sprint("shop/a-subgroup-with-a-long-name-", n))
	}

	i := issuerWith("h.test/{groups}; groups=shop/*-3999 admin")
	r, err := i.person(map[string]any{"email": "a@b.test", "email_verified": true, "groups": groups})
	if got := limited(r, i); err != nil || len(r.Claims) > maxKeptClaims || got != "[h.test/shop] true" {
		t.Errorf("%s with %d bytes of claims, %v", got, len(r.Claims), err)
	}
}
