package webhook

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/textfile"
)

const (
	minSecret  = 16              // minimum length of a secret, in bytes
	maxSecrets = 32              // limited because every unauthenticated request is hashed once per secret
	maxSkew    = 5 * time.Minute // allowed difference between an event's signed time and this node's clock
)

var errWrongSecret = errors.New("the secret of the webhook is missing, or differs from --webhook-secret-file")

// readSecrets reads the secrets from a file, one per line. Several are allowed because GitLab
// generates a separate signing token for each webhook, and so that operators can rotate a secret
// without losing events.
func readSecrets(file string) (secrets []string, err error) {
	b, err := textfile.Read(file, textfile.MaxSize)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(b)
	if err != nil {
		return nil, fmt.Errorf("%s is not text in UTF-8 or UTF-16", file)
	}

	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line != "" {
			secrets = append(secrets, line)
		}
	}

	if len(secrets) == 0 || slices.ContainsFunc(secrets, func(s string) bool { return len(s) < minSecret }) {
		return nil, fmt.Errorf(
			"%s must have one secret of at least %d characters on each line; make one with `openssl rand -hex 32`",
			file, minSecret)
	}

	// Reject lines that look like comments, which would otherwise be accepted as secrets. If the
	// file has only one line, that line is the secret, whatever it contains.
	isComment := func(s string) bool { return s[0] == '#' || strings.ContainsAny(s, " \t") }
	if len(secrets) > 1 && slices.ContainsFunc(secrets, isComment) {
		return nil, fmt.Errorf("%s has a line with a comment or a space; write only secrets, one on each line", file)
	}

	if len(secrets) > maxSecrets {
		return nil, fmt.Errorf("%s has more than %d secrets; give several webhooks the same one", file, maxSecrets)
	}
	return secrets, nil
}

// authenticate returns nil if the request proves knowledge of one of the secrets. GitLab may send
// both a token and a signature; it is enough for one of them to be valid.
func authenticate(h http.Header, body []byte, secrets []string, now time.Time) error {
	err := errWrongSecret
	for _, secret := range secrets {
		if hasToken(h, secret) || hasHubSignature(h, body, secret) {
			return nil
		}

		if hasStandardSignature(h, body, secret) {
			sent, _ := strconv.ParseInt(h.Get("Webhook-Timestamp"), 10, 64) // if malformed, it fails the check below
			if now.Add(-maxSkew).Unix() <= sent && sent <= now.Add(maxSkew).Unix() {
				return nil
			}
			err = fmt.Errorf("webhook-timestamp differs from the time of the mirror by more than %.0f minutes; "+
				"check both clocks, and send the event again", maxSkew.Minutes())
		}
	}
	return err
}

// hasToken reports whether the X-Gitlab-Token header equals the secret. It compares hashes, so that
// timing reveals nothing about the secret.
func hasToken(h http.Header, secret string) bool {
	return sha256.Sum256([]byte(h.Get("X-Gitlab-Token"))) == sha256.Sum256([]byte(secret))
}

// hasHubSignature verifies a signature in GitHub's format: "sha256=" followed by the hex-encoded
// HMAC of the body.
func hasHubSignature(h http.Header, body []byte, secret string) bool {
	got := cmp.Or(h.Get("X-Hub-Signature-256"), h.Get("X-Hub-Signature"))
	return got != "" && hmac.Equal([]byte(got), fmt.Appendf(nil, "sha256=%x", sign([]byte(secret), "", body)))
}

// hasStandardSignature verifies a signature in the Standard Webhooks format, where the secret is
// "whsec_" followed by the base64-encoded key. The header may list several signatures.
func hasStandardSignature(h http.Header, body []byte, secret string) bool {
	got := strings.Fields(strings.Join(h.Values("Webhook-Signature"), " "))
	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "="))
	if len(got) == 0 || err != nil || len(key) < minSecret {
		return false
	}

	mac := sign(key, h.Get("Webhook-Id")+"."+h.Get("Webhook-Timestamp")+".", body)
	want := base64.StdEncoding.AppendEncode([]byte("v1,"), mac)
	return slices.ContainsFunc(got, func(s string) bool { return hmac.Equal([]byte(s), want) })
}

func sign(key []byte, prefix string, body []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(prefix))
	mac.Write(body)
	return mac.Sum(nil)
}
