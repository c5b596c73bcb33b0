package webhook

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
)

func TestSigningToken(t *testing.T) {
	const (
		token     = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
		signature = "v1,TMHxZkLqbDGVsU75n33JjhB+HXc5eQjUD+pgGlXgcUE=" // of "id1.1767225600.{}", made with Python's hmac
		wrong     = "differs from --webhook-secret-file"
	)
	for name, c := range map[string]struct {
		header, value string
		age           time.Duration
		want          string // in the error
	}{
		"signed":                  {},
		"among other signatures":  {header: "webhook-signature", value: "v1a,AAAA v1,AAAA " + signature},
		"with an unknown token":   {header: "X-Gitlab-Token", value: "other"},
		"four minutes old":        {age: 4 * time.Minute},
		"old, with a known token": {header: "X-Gitlab-Token", value: secret, age: time.Hour},
		"replayed":                {age: 6 * time.Minute, want: "check both clocks"},
		"from the future":         {age: -6 * time.Minute, want: "check both clocks"},
		"another id":              {header: "webhook-id", value: "id2", want: wrong},
		"another time":            {header: "webhook-timestamp", value: "1767225601", want: wrong},
		"another version":         {header: "webhook-signature", value: "v2" + signature[2:], want: wrong},
		"no signature":            {header: "webhook-signature", want: wrong},
	} {
		h := http.Header{"Webhook-Id": {"id1"}, "Webhook-Timestamp": {"1767225600"}, "Webhook-Signature": {signature}}
		h.Set(c.header, c.value)
		now := time.Unix(1767225600, 0).Add(c.age)
		err := authenticate(h, []byte("{}"), []string{secret, token}, now)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		if authenticate(h, []byte("{ }"), []string{token}, now) == nil {
			t.Errorf("%s: another body is accepted", name)
		}
	}
}

func TestSecretFile(t *testing.T) {
	file := t.TempDir() + "/secret"
	for text, want := range map[string]int{ // 0: an error
		secret:                                 1,
		"# a secret with spaces\n":             1,
		secret + "\r\n\r\n" + secret + "2\r\n": 2,
		"\n":                                   0,
		secret + "\nshort":                     0,
		"# for the project shop\n" + secret:    0,
		strings.Repeat(secret+"\n", maxSecrets+1): 0,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readSecrets(file); len(got) != want || (err != nil) != (want == 0) {
			t.Errorf("%.40q: %d secrets, %v; want %d", text, len(got), err, want)
		}
	}
}
