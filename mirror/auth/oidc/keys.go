package oidc

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

const (
	refreshAge       = time.Hour          // the age at which keys are fetched again
	maxKeyAge        = 7 * 24 * time.Hour // the age at which keys expire, if the issuer stays down
	fetchPause       = 30 * time.Second   // the minimum interval between fetches; see startFetch
	fetchTimeout     = 10 * time.Second   // the timeout of one request
	maxResponseBytes = 1 << 20            // the size limit of an issuer's answer, in bytes
)

// keySet caches the public keys of one issuer, in memory and in a file.
type keySet struct {
	issuer string
	file   string
	client *http.Client
	health *retry.Host // backs off while the issuer is failing; may be nil
	log    *slog.Logger

	mu          sync.Mutex // guards the fields below
	saved       savedKeys
	keys        []jose.JSONWebKey // parsed from saved
	lastAttempt time.Time         // the time of the last fetch
	fetchErr    error             // the error of the last fetch
	fetching    chan struct{}     // closed when the current fetch finishes; nil if no fetch is running
	closed      bool
}

// savedKeys is the format of the file that caches an issuer's keys.
type savedKeys struct {
	Issuer    string          `json:"issuer"`
	FetchedAt time.Time       `json:"read"`
	Keys      json.RawMessage `json:"jwks"`
}

func newKeySet(issuer string, c Config) *keySet {
	s := &keySet{
		issuer: issuer,
		file:   filepath.Join(c.Dir, fmt.Sprintf("%.8x.json", sha256.Sum256([]byte(issuer)))),
		client: newClient(issuer, c.Transport),
		health: retry.NewHost(c.RetryFor, nil),
		log:    c.Log,
	}

	var saved savedKeys
	if found, err := disk.ReadJSON(s.file, &saved); !found || err != nil || saved.Issuer != issuer {
		return s // no usable cache file; the keys are fetched when the first token arrives
	}

	if keys, err := parseKeys(saved.Keys); err == nil {
		s.saved, s.keys = saved, keys
	}
	return s
}

func newClient(issuer string, transport http.RoundTripper) *http.Client {
	checkRedirect := func(req *http.Request, via []*http.Request) error {
		if !isSecure(req.URL, issuer) || len(via) > 5 {
			return errors.New("want https, and at most 5 redirects")
		}
		return nil
	}
	return &http.Client{Transport: egress.Checked(transport), Timeout: fetchTimeout, CheckRedirect: checkRedirect}
}

// verify checks the token's signature and decodes its claims. If the cached keys fail to verify it,
// the issuer may have rotated them, so verify refreshes the keys and retries.
func (s *keySet) verify(ctx context.Context, token *jwt.JSONWebToken, now time.Time, into ...any) error {
	keys, age := s.cached(now)
	err := errUnknownKey
	if age < maxKeyAge {
		err = verifyClaims(token, keys, into...)
	}
	if err == nil {
		if age > refreshAge {
			s.startFetch(now, notUrgent) // refresh in the background; this request need not wait
		}
		return nil
	}

	urgent := errors.Is(err, errUnknownKey)
	if fetchDone := s.startFetch(now, urgent); fetchDone != nil {
		if !task.Await(ctx, fetchDone) {
			return fmt.Errorf("read the keys of the issuer: %w: %w", context.Cause(ctx), artifact.ErrUnavailable)
		}
	}

	keys, age = s.cached(now)
	if age < maxKeyAge {
		err = verifyClaims(token, keys, into...)
		if !errors.Is(err, errUnknownKey) {
			return err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	// If the last fetch succeeded and the keys have not expired, the issuer really does not publish
	// the token's key. Report an invalid token rather than an outage.
	if age < maxKeyAge && s.fetchErr == nil {
		return err
	}
	return fmt.Errorf("the keys of the issuer cannot be read: %w: %w",
		cmp.Or(s.fetchErr, errors.New("this node is closing")), artifact.ErrUnavailable)
}

// cached returns the keys, and how old they are.
func (s *keySet) cached(now time.Time) ([]jose.JSONWebKey, time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keys, now.Sub(s.saved.FetchedAt)
}

// notUrgent tells startFetch that the fetch is only a background refresh.
const notUrgent = false

// startFetch starts a fetch of the keys, unless one was tried within fetchPause. It returns a
// channel that is closed when the running fetch ends, or nil if no fetch is running. A fetch is
// urgent if a request is waiting for a key that is not cached.
func (s *keySet) startFetch(now time.Time, urgent bool) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()

	// If a request is waiting for the keys and the last fetch failed with a temporary error, skip
	// fetchPause. The backoff in s.health limits the rate of attempts instead.
	retryNow := urgent && s.health != nil && retry.Of(s.fetchErr) != nil
	tooSoon := now.Sub(s.lastAttempt) < fetchPause && !retryNow
	if s.fetching != nil || s.closed || tooSoon {
		return s.fetching
	}

	s.lastAttempt = now
	s.fetching = make(chan struct{})
	go s.refresh(now)
	return s.fetching
}

// refresh fetches and saves the keys, and then wakes the clients that wait for them.
func (s *keySet) refresh(now time.Time) {
	// All waiting clients share the fetch, so none of them may cancel it.
	ctx, cancel := context.WithTimeout(context.Background(), 2*fetchTimeout)
	defer cancel()

	saved, keys, err := s.fetch(ctx, now)
	if err == nil {
		if err := errors.Join(os.MkdirAll(filepath.Dir(s.file), 0o700), disk.ReplaceJSON(s.file, saved)); err != nil {
			s.log.Warn("the keys of a token issuer cannot be saved, so a restart loses them",
				"issuer", s.issuer, "err", err)
		}
	} else if s.isNewError(err) {
		s.log.Warn("the keys of a token issuer cannot be read; the previous keys stay in use",
			"issuer", s.issuer, "err", err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.fetchErr = err
	if err == nil {
		s.saved, s.keys = saved, keys
	}
	close(s.fetching)
	s.fetching = nil
}

// isNewError reports whether err differs from the error of the last fetch.
func (s *keySet) isNewError(err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fetchErr == nil || s.fetchErr.Error() != err.Error()
}

// close waits for a running fetch, and prevents new ones.
func (s *keySet) close() {
	s.mu.Lock()
	s.closed = true
	fetchDone := s.fetching
	s.mu.Unlock()

	if fetchDone != nil {
		<-fetchDone
	}
}

// fetch downloads the issuer's keys from the URL in its discovery document.
func (s *keySet) fetch(ctx context.Context, now time.Time) (saved savedKeys, keys []jose.JSONWebKey, err error) {
	if err := s.health.Admit(ctx, s.issuer); err != nil {
		return saved, nil, err
	}
	defer func() { err = s.health.Note(s.issuer, err) }()

	doc, err := s.discover(ctx)
	if err != nil {
		return saved, nil, err
	}
	if err := s.checkEndpoint("the keys", doc.Keys); err != nil {
		return saved, nil, err
	}

	b, err := s.get(ctx, doc.Keys)
	if err != nil {
		return saved, nil, err
	}
	if keys, err = parseKeys(b); err != nil {
		return saved, nil, fmt.Errorf("%s: %w", doc.Keys, err)
	}
	return savedKeys{Issuer: s.issuer, FetchedAt: now, Keys: b}, keys, nil
}

func (s *keySet) get(ctx context.Context, from string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, from, nil)
	if err != nil {
		return nil, err
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, retry.MarkTransport(err)
	}
	defer resp.Body.Close()

	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return nil, fmt.Errorf("%s returns %s: it must be readable without a login; in Kubernetes, bind the ClusterRole "+
			"system:service-account-issuer-discovery to the group system:unauthenticated", from, resp.Status)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, retry.MarkStatus(fmt.Errorf("%s returns %s", from, resp.Status), resp.StatusCode, resp.Header)
	}

	b, err := bounded.ReadAll(resp.Body, maxResponseBytes)
	if bounded.IsTooLarge(err) {
		return nil, fmt.Errorf("%s has more than %d bytes", from, maxResponseBytes)
	}
	return b, retry.MarkTransport(err)
}

// errUnknownKey means that the token's key is not among the cached keys of the issuer.
var errUnknownKey = errors.New("it is signed with a key that the issuer does not publish")

// errSignature means that the token is forged, or that the issuer has replaced its key but kept the
// key id.
var errSignature = errors.New("its signature is wrong; if the issuer has just changed its key, try again in a minute")

// verifyClaims verifies the signature of token with each candidate key, and decodes the claims.
func verifyClaims(token *jwt.JSONWebToken, keys []jose.JSONWebKey, into ...any) error {
	err := errUnknownKey
	for _, k := range keys {
		h := token.Headers[0]
		otherID := h.KeyID != "" && k.KeyID != h.KeyID
		otherAlgorithm := k.Algorithm != "" && k.Algorithm != h.Algorithm
		if otherID || otherAlgorithm {
			continue
		}

		if token.Claims(k.Key, into...) == nil {
			return nil
		}
		err = errSignature
	}
	return err
}

// maxKeys is the maximum number of keys that parseKeys reads from a JWK set.
const maxKeys = 100

// parseKeys returns the public signing keys in a JWK set (RFC 7517). It skips keys of unknown
// types.
func parseKeys(set []byte) (keys []jose.JSONWebKey, err error) {
	var all struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(set, &all); err != nil {
		return nil, err
	}

	for _, raw := range all.Keys[:min(len(all.Keys), maxKeys)] {
		var k jose.JSONWebKey
		if err := k.UnmarshalJSON(raw); err != nil {
			continue
		}
		forSignatures := k.Use == "" || k.Use == "sig"
		if k.Valid() && k.IsPublic() && forSignatures {
			keys = append(keys, k)
		}
	}

	if len(keys) == 0 {
		return nil, errors.New("there is no public key for signatures in it")
	}
	return keys, nil
}
