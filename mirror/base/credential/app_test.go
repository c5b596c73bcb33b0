package credential

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/base/retry"
)

type roundTrip func(*http.Request) *http.Response

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r), nil }

// A GitHub App gets one token per hour for the configured organisation, and keeps using it while
// GitHub is down.
func TestApp(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "app.pem")
	write(t, name, string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	down, expires, tokens, asked := false, time.Now().Add(time.Hour), 0, []string{}
	github := roundTrip(func(r *http.Request) *http.Response {
		w := httptest.NewRecorder()
		asked = append(asked, r.Method+" "+r.URL.String())
		part := strings.Split(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), ".")
		signature, _ := base64.RawURLEncoding.DecodeString(part[len(part)-1])
		sum := sha256.Sum256([]byte(strings.Join(part[:len(part)-1], ".")))
		claims, _ := base64.RawURLEncoding.DecodeString(part[len(part)/2])
		var c struct {
			Iss      string
			Iat, Exp int64
		}
		_ = json.Unmarshal(claims, &c)
		switch now := time.Now().Unix(); {
		case down:
			w.WriteHeader(http.StatusBadGateway)
		case rsa.VerifyPKCS1v15(&key.PublicKey, crypto.SHA256, sum[:], signature) != nil || c.Iss != "1234" || c.Iat > now || c.Exp < now || c.Exp > now+600:
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.String() == "https://api.github.com/users/acme/installation":
			fmt.Fprint(w, `{"id": 77}`)
		case r.Method == http.MethodPost && r.URL.Path == "/app/installations/77/access_tokens":
			tokens++
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, `{"token": "ghs_%d", "expires_at": %q}`, tokens, expires.Format(time.RFC3339))
		default:
			w.WriteHeader(http.StatusNotFound)
		}
		return w.Result()
	})
	repository := &url.URL{Scheme: "https", Host: "github.com"}
	a, err := OpenApp("1234", name, repository, "acme", github)
	if err != nil {
		t.Fatal(err)
	}
	want := func(token string) {
		t.Helper()
		if got, err := a.Login(t.Context()); got.Authorization() != "Bearer "+token || err != nil {
			t.Errorf("not the login with %s: %v; asked %q", token, err, asked)
		}
	}
	want("ghs_1")
	want("ghs_1")
	a.expires = time.Now().Add(5 * time.Minute) // it expires soon
	want("ghs_2")
	a.expires, down = time.Now().Add(5*time.Minute), true
	want("ghs_2")
	before := len(asked)
	want("ghs_2")
	if len(asked) != before {
		t.Errorf("GitHub is asked again at once after it failed: %q", asked[before:])
	}
	a.expires = time.Now().Add(-time.Minute)
	if l, err := a.Login(t.Context()); !l.IsZero() || err == nil || !strings.Contains(err.Error(), "GitHub App 1234 with the key in "+name) || !strings.Contains(err.Error(), "502") {
		t.Errorf("an expired token: %v", err)
	}
	if _, err := a.Login(t.Context()); retry.Of(err) == nil {
		t.Errorf("the request of a client is not repeated after %v", err)
	}
	down = false
	want("ghs_3")
	a.revoked.Store(new("ghs_3"))
	want("ghs_4")
	want("ghs_4")

	a.ID, a.expires, asked = "deleted", time.Now(), nil
	for range 20 {
		if _, err := a.Login(t.Context()); !errors.Is(err, errUnknownKey) {
			t.Errorf("a rejected key: got %v, want %v", err, errUnknownKey)
		}
	}
	if len(asked) > 3 {
		t.Errorf("a rejected key was sent %d times, want at most 3", len(asked))
	}

	for id, say := range map[string]string{"1": "does not know this id", "1234": "not installed"} {
		other, err := OpenApp(id, name, repository, "other", github)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := other.Login(t.Context()); err == nil || !strings.Contains(err.Error(), say) {
			t.Errorf("app %s of another organisation: %v, want %q", id, err, say)
		}
	}
	write(t, name, "no key")
	if _, err := OpenApp("1234", name, repository, "acme", github); err == nil || !strings.Contains(err.Error(), "no private key in PEM") {
		t.Errorf("a file without a key: %v", err)
	}
}
