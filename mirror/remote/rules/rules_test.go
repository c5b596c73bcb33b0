package rules

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/auth/private"
)

var noon = time.Date(2030, 1, 31, 12, 0, 0, 250, time.UTC)

func newKey(t *testing.T) (note.Signer, note.Verifier) {
	t.Helper()
	skey, vkey, errKey := NewKey()
	s, errSigner := note.NewSigner(skey)
	v, errVerifier := note.NewVerifier(vkey)
	if err := errors.Join(errKey, errSigner, errVerifier); err != nil {
		t.Fatal(err)
	}
	return s, v
}

func TestOnlyTheSignedStatementOpens(t *testing.T) {
	s, v := newKey(t)
	_, other := newKey(t)
	want := Statement{KindRules, "C1", 7, noon, "nonce", sha256.Sum256([]byte("body"))}
	signed, err := Sign(s, want)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Open(signed, v, KindRules); err != nil || got != want || got.Check([]byte("body")) != nil {
		t.Fatalf("Open = %v, %v, want %v", got, err, want)
	}
	_, errKey := Open(signed, other, KindRules)
	_, errKind := Open(signed, v, KindBundle)
	for name, err := range map[string]error{"key": errKey, "kind": errKind, "body": want.Check([]byte("other"))} {
		if !errors.Is(err, ErrUnverified) {
			t.Errorf("another %s: %v, want ErrUnverified", name, err)
		}
	}
	for i := range signed {
		changed := slices.Clone(signed)
		changed[i] ^= 1
		if got, err := Open(changed, v, KindRules); err == nil && got != want {
			t.Errorf("with byte %d changed, Open = %v", i, got)
		}
	}
}

func TestSignRefusesFieldsThatAddLines(t *testing.T) {
	s, _ := newKey(t)
	for _, nonce := range []string{"", "a b", "a\nsha256 " + strings.Repeat("0", 64), strings.Repeat("n", 257)} {
		if _, err := Sign(s, Statement{Kind: KindRules, Cluster: "C1", Issued: noon, For: nonce}); err == nil {
			t.Errorf("Sign accepts the nonce %q", nonce)
		}
	}
}

func TestLaterFormatAsksForAnUpgrade(t *testing.T) {
	s, v := newKey(t)
	signed, _ := note.Sign(&note.Note{Text: "modmirror rules 2\nsomething new\n"}, s)
	if _, err := Open(signed, v, KindRules); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("Open = %v", err)
	}
}

func TestBefore(t *testing.T) {
	held := Statement{Cluster: "A", Index: 10, Issued: noon}
	for name, tt := range map[string]struct {
		st   Statement
		want bool
	}{
		"the same":                     {held, false},
		"a lower index, issued later":  {Statement{Cluster: "A", Index: 9, Issued: noon.Add(time.Hour)}, true},
		"a higher index, slow clock":   {Statement{Cluster: "A", Index: 11, Issued: noon.Add(-time.Hour)}, false},
		"the same index, earlier":      {Statement{Cluster: "A", Index: 10, Issued: noon.Add(-time.Hour)}, true},
		"a restored cluster":           {Statement{Cluster: "B", Index: 2, Issued: noon.Add(time.Hour)}, false},
		"the cluster before a restore": {Statement{Cluster: "B", Index: 99, Issued: noon.Add(-time.Hour)}, true},
	} {
		if got := tt.st.Before(held); got != tt.want {
			t.Errorf("%s: Before = %v, want %v", name, got, tt.want)
		}
	}
}

func TestEqualRulesHaveEqualBytes(t *testing.T) {
	want := Rules{
		Read: []string{"a.io", "b.io"}, Policy: Policy{3, "rules: []\n"}, RequireLogin: true,
		Removals:  []Refusal{{"a.io/m", "v1.0.0", noon, "leak"}, {"b.io/m", "v1.0.0", noon, "<licence>"}},
		Blocks:    []Refusal{{"c.io/m", "v1.0.0", noon, "malware"}},
		Shadowed:  []Decision{{"a.io/m", "v0.1.0", true}, {"a.io/m", "v0.2.0", false}},
		Private:   []private.Entry{{Match: "a.io", Served: true, Kind: private.FromGit}, {Match: "a.io/oss", Public: true}},
		Databases: []string{"k1"}, OwnDatabases: []OwnDatabase{{Key: "k2", Ended: true}},
		Feeds: map[string]string{"signed:/a": "00", "signed:/b": ""},
	}
	body, err := want.Encode()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(body)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("Decode = %+v, %v, want %+v", got, err, want)
	}
	slices.Reverse(got.Read)
	slices.Reverse(got.Removals)
	slices.Reverse(got.Shadowed)
	got.Blocks[0].Time = noon.In(time.FixedZone("", 3600))
	if again, _ := got.Encode(); !bytes.Equal(again, body) {
		t.Errorf("in another order:\n%s\nwant:\n%s", again, body)
	}
}

func FuzzStatement(f *testing.F) {
	f.Add(Statement{KindBundle, "C1", 7, noon, ForBundle, [32]byte{1}}.text())
	f.Fuzz(func(t *testing.T, text string) {
		if st, err := parse(text); err == nil && st.text() != text {
			t.Errorf("%q reads back as %q", text, st.text())
		}
	})
}
