package witness

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact/checkpoint"
	"modmirror/sumdb/witness/witnesstest"
)

func TestParseSpecs(t *testing.T) {
	a, b := witnesstest.New("a").Key(), witnesstest.New("b").Key()
	_, public := splitKey(a)
	plain := must(note.NewEd25519VerifierKey("a", []byte(public)))
	for value, url := range map[string]string{
		a + " https://a":                       "https://a",
		plain + " https://a/w/add-checkpoint":  "https://a/w",
		" " + a + "\thttp://u:p@[::1]:80/\r\n": "http://u:p@[::1]:80",
	} {
		if got, err := ParseSpecs([]string{value}); err != nil || !slices.Equal(got, []Spec{{a, url}}) {
			t.Errorf("ParseSpecs(%q) = %v, %v, want %s %s", value, got, err, a, url)
		}
	}
	var many []string
	for i := range checkpoint.MaxWitnesses + 1 {
		many = append(many, fmt.Sprintf("%s https://w%d", witnesstest.New(fmt.Sprint(i)).Key(), i))
	}
	if _, err := ParseSpecs(many[1:]); err != nil {
		t.Error(err)
	}
	if _, err := ParseSpecs(many); err == nil {
		t.Errorf("%d witnesses are accepted", len(many))
	}
	for want, values := range map[string][]string{
		"as one value":  {"", b, b + " https://b secret"},
		"private key":   {"PRIVATE+KEY+b+00000000+secret https://b"},
		"NAME+HASH+KEY": {"https://secret@b " + b},
		"the URL must": {b + " b", b + " ftp://b", b + " https://:1", b + " https://b:65536", b + " https://b?secret", b + " https://b#",
			b + " https://u:secret%@b"},
		"each witness once": {b + " https://a/", plain + " https://b", checkpoint.FormatWitnessKey("b", []byte(public)) + " https://b",
			checkpoint.FormatWitnessKey("a", make([]byte, 32)) + " https://b"},
	} {
		for _, value := range values {
			_, err := ParseSpecs([]string{a + " https://a", value})
			if text := fmt.Sprint(err); !strings.HasPrefix(text, "witness 2") || !strings.Contains(text, want) || strings.Contains(text, "secret") {
				t.Errorf("ParseSpecs(%q) = %v, want %q and no secret", value, err, want)
			}
		}
	}
}
