//go:build clouds

package clouds

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// An issuer is a token service. The bucket of its cloud accepts only its newest token.
type issuer struct {
	url, caFile string

	mu       sync.Mutex // guards the fields below
	proof    string     // the value that a client must present
	token    string
	lifetime int // seconds
	issued   int
	isDown   bool
}

// newIssuer starts a token service. The function proofOf returns the secret of a valid request.
func newIssuer(c *cloud, useTLS bool, proofOf func(*http.Request) string) *issuer {
	s := &issuer{proof: "first-proof", lifetime: 3600}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.locked(func() { s.serve(w, r, proofOf) })
	}))
	if useTLS {
		server.StartTLS()
		s.caFile = newFile(c.t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	} else {
		server.Start()
	}
	c.t.Cleanup(server.Close)
	s.url = server.URL

	c.handle(func(w http.ResponseWriter, r *http.Request) {
		var isValid bool
		s.locked(func() { isValid = r.Header.Get("Authorization") == "Bearer "+s.token })
		if !isValid {
			c.refuse(401, c.pick("authError", "InvalidAuthenticationInfo"), r.Header.Get("Authorization"))(w, r)
			return
		}

		r.Header.Del("Authorization")
		if c.isAzure() {
			r.URL.RawQuery += "&" + c.newSAS("rwdl", time.Hour)
		}
		c.emulator.ServeHTTP(w, r)
	})
	return s
}

func (s *issuer) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *issuer) serve(w http.ResponseWriter, r *http.Request, proofOf func(*http.Request) string) {
	w.Header().Set("Content-Type", "application/json")
	switch {
	case s.isDown:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/tenant/v2.0/.well-known/openid-configuration":
		fmt.Fprintf(w, `{"issuer": "%s/v2.0", "authorization_endpoint": "%[1]s/oauth2/v2.0/authorize",
			"token_endpoint": "%[1]s/oauth2/v2.0/token"}`, "https://"+r.Host+"/tenant")
	case proofOf(r) != s.proof:
		w.WriteHeader(http.StatusBadRequest)
		secrets := r.FormValue("assertion") + r.FormValue("subject_token") + r.FormValue("client_assertion") +
			r.FormValue("client_secret")
		fmt.Fprintf(w, `{"error": "invalid_grant", "error_description": "%s has expired"}`, secrets)
	default:
		s.token = rand.Text()
		s.issued++
		fmt.Fprintf(w, `{"access_token": %q, "token_type": "Bearer", "expires_in": %d}`, s.token, s.lifetime)
	}
}

// wantRenewals checks the life of a credential. If rotate is not nil, it gives the client a new proof.
func (s *issuer) wantRenewals(c *cloud, config rest.Config, rotate func(proof string), advice string) {
	t := c.t
	config.CAFile = s.caFile
	store := c.open(config)
	wantSuccess(t, "first requests", errors.Join(put(t, store, "a", "x"), listError(t, store, "")))
	s.locked(func() {
		if s.issued != 1 {
			t.Errorf("%d tokens for two requests, want 1", s.issued)
		}
		s.token, s.lifetime = "revoked", 200
		if rotate != nil {
			s.proof = "second-proof"
			rotate(s.proof)
		}
	})

	wantSuccess(t, "after the token was revoked", put(t, store, "a", "x"))
	if left := time.Until(store.Keys.Current().Expires); left <= 0 || left > 201*time.Second {
		t.Errorf("the token expires in %v, want at most 200 s", left)
	}

	s.locked(func() { s.token, s.proof = "revoked", "unknown" })
	wantFault(t, put(t, store, "a", "x"), "Bearer [redacted]", true)
	wantFault(t, put(t, c.open(config), "a", "x"), advice, true)

	s.locked(func() { s.isDown = true })
	if err := put(t, c.open(config), "a", "x"); retry.Of(err) == nil || errors.Is(err, fs.ErrPermission) {
		t.Errorf("while the token service is down: %v, want a transient error", err)
	}
}

type env = map[string]string

func TestGoogleKeyFile(t *testing.T) {
	t.Parallel()
	c, key := newCloud(t, bucket.Google), must(rsa.GenerateKey(rand.Reader, 2048))
	s := newIssuer(c, true, func(r *http.Request) string {
		assertion := must(jose.ParseSignedCompact(r.FormValue("assertion"), []jose.SignatureAlgorithm{jose.RS256}))
		must(assertion.Verify(key.Public()))
		return assertion.Signatures[0].Header.KeyID
	})

	file := newFile(t, "")
	rotate := func(id string) {
		private := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
		rewrite(file, fmt.Sprintf(`{"type": "service_account", "client_email": "mirror@example.com",
			"private_key_id": %q, "private_key": %q, "token_uri": %q}`, id, private, s.url))
	}

	rotate("unknown-key")
	store := c.open(rest.Config{SecretKeyFile: file, CAFile: s.caFile})
	wantFault(t, put(t, store, "a", "x"), "has expired", true)
	rotate("first-proof")
	wantSuccess(t, "right after the file has changed", put(t, store, "a", "x"))

	s.locked(func() { s.issued = 0 })
	s.wantRenewals(c, rest.Config{SecretKeyFile: file}, rotate, "[redacted] has expired; replace an expired")
}

func TestGoogleWorkloadIdentityFederation(t *testing.T) {
	t.Parallel()
	c, token := newCloud(t, bucket.Google), newFile(t, "first-proof")
	s := newIssuer(c, true, func(r *http.Request) string { return r.FormValue("subject_token") })
	file := newFile(t, fmt.Sprintf(`{"type": "external_account", "audience": "pool", "token_url": %q,
		"subject_token_type": "urn:ietf:params:oauth:token-type:jwt", "credential_source": {"file": %q}}`, s.url, token))

	s.wantRenewals(c, rest.Config{Env: env{"GOOGLE_APPLICATION_CREDENTIALS": file}},
		func(proof string) { rewrite(token, proof) }, "[redacted] has expired; replace")
}

func TestIdentityOfGKE(t *testing.T) {
	t.Parallel()
	c := newCloud(t, bucket.Google)
	s := newIssuer(c, false, func(r *http.Request) string { return r.Header.Get("Metadata-Flavor") + r.URL.Path })
	s.proof = "Google/computeMetadata/v1/instance/service-accounts/default/token"

	s.wantRenewals(c, rest.Config{Env: env{"GCE_METADATA_HOST": strings.TrimPrefix(s.url, "http://")}}, nil,
		"Workload Identity Federation for GKE")
}

func TestAzureWorkloadIdentity(t *testing.T) {
	t.Parallel()
	c, token := newCloud(t, bucket.Azure), newFile(t, "first-proof")
	s := newIssuer(c, true, func(r *http.Request) string { return r.FormValue("client_assertion") })

	s.wantRenewals(c, rest.Config{Env: env{"AZURE_AUTHORITY_HOST": s.url, "AZURE_TENANT_ID": "tenant",
		"AZURE_CLIENT_ID": "client", "AZURE_FEDERATED_TOKEN_FILE": token}},
		func(proof string) { rewrite(token, proof) }, "[redacted] has expired; check the issuer and subject")
}

func TestAzureServicePrincipal(t *testing.T) {
	t.Parallel()
	c := newCloud(t, bucket.Azure)
	s := newIssuer(c, true, func(r *http.Request) string { return r.FormValue("client_secret") })

	s.wantRenewals(c, rest.Config{Env: env{"AZURE_AUTHORITY_HOST": s.url, "AZURE_TENANT_ID": "tenant",
		"AZURE_CLIENT_ID": "client", "AZURE_CLIENT_SECRET": "first-proof"}},
		nil, "[redacted] has expired; set AZURE_CLIENT_SECRET")
}

func TestAzureManagedIdentity(t *testing.T) {
	c := newCloud(t, bucket.Azure)
	s := newIssuer(c, false, func(r *http.Request) string {
		return r.Header.Get("X-Identity-Header") + " " + r.FormValue("client_id") + " " + r.FormValue("resource")
	})
	// The SDK reads the variables of the process, and keeps a token until 5 minutes before its expiry.
	s.proof, s.lifetime = "header client https://storage.azure.com", 280
	variables := env{"IDENTITY_ENDPOINT": s.url, "IDENTITY_HEADER": "header", "AZURE_CLIENT_ID": "client"}
	for name, value := range variables {
		t.Setenv(name, value)
	}

	s.wantRenewals(c, rest.Config{Env: variables}, nil, "assign one to the machine")
}

func TestUpdateOfAzureIdentityServiceIsTransient(t *testing.T) {
	c := newCloud(t, bucket.Azure)
	for status, want := range map[int]bool{400: false, 403: false, 404: true, 410: true, 429: true, 501: true} {
		url := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
		variables := env{"IDENTITY_ENDPOINT": url, "IDENTITY_HEADER": "header"}
		for name, value := range variables {
			t.Setenv(name, value)
		}

		if err := put(t, c.open(rest.Config{Env: variables}), "a", "x"); (retry.Of(err) != nil) != want {
			t.Errorf("status %d: %v, want a transient error: %v", status, err, want)
		}
	}
}

func TestStatusAndDoctorWarnOfSASUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	s, c := newSite(t, 1), newCloud(t, bucket.Azure)
	n := s.Nodes[0]
	rewrite(c.keyFile, c.newSAS("rwdl", time.Hour))
	s.start(c.nodeFlags()...)

	for _, want := range []bool{true, false} {
		var status string
		s.WaitFor(fmt.Sprint("a warning in the status: ", want), func() bool {
			_, status = s.Get(n.Process, "/status")
			return strings.Contains(status, "the SAS for the bucket expires") == want
		}, func() string { return status })

		out, _ := s.Site.RunWithExitCode("doctor", "--data-dir", n.Dir)
		if strings.Contains(out, "the SAS expires") != want {
			t.Errorf("want a warning from doctor: %v, got\n%s", want, out)
		}
		rewrite(c.keyFile, c.newSAS("rwdl", 2*time.Hour))
	}
}

func TestAzureKeyFileIsReadAgain(t *testing.T) {
	t.Parallel()
	c := newCloud(t, bucket.Azure)
	rewrite(c.keyFile, c.newSAS("rwdl", -time.Hour))
	store, valid := c.store(), c.newSAS("rwdl", time.Hour)
	wantFault(t, put(t, store, "a", "x"), "expired at", true)

	for secret, advice := range map[string]string{
		c.newSAS("rl", time.Hour):                  "read, write, delete and list",
		"b3RoZXIga2V5":                             "a current account key",
		strings.Replace(valid, "sig=", "sig=A", 1): "a new SAS",
	} {
		rewrite(c.keyFile, secret)
		wantFault(t, put(t, store, "a", "x"), advice, true)
	}

	for _, secret := range []string{accountKey, valid} {
		rewrite(c.keyFile, secret)
		wantSuccess(t, "with a valid secret", errors.Join(put(t, store, "a", "x"), listError(t, store, "a"),
			bucket.CheckConditional(t.Context(), store), store.Delete(t.Context(), "a")))
	}

	c.handle(func(w http.ResponseWriter, r *http.Request) { c.refuse(400, "InvalidUri", r.URL.RawQuery)(w, r) })
	wantFault(t, put(t, store, "a", "x"), "sig=[redacted]", false)
}
