package peer

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"modmirror/mirror/base/textfile"
)

// Token is the cluster's shared secret of 256 random bits. Anyone who holds it can do everything
// that a node can. The zero value means that no token is set.
type Token struct{ secret [32]byte }

const tokenPrefix = "modmirror-cluster-1"

// NewToken returns a new random token.
func NewToken() Token {
	var t Token
	rand.Read(t.secret[:]) // never fails, see crypto/rand
	return t
}

// String returns the secret in the form that ParseToken reads. It must not be logged.
func (t Token) String() string {
	body := tokenPrefix + "." + base64.RawURLEncoding.EncodeToString(t.secret[:])
	return body + "." + tokenSum(body)
}

// LogValue implements slog.LogValuer without revealing the secret.
func (t Token) LogValue() slog.Value { return slog.StringValue("token " + t.Fingerprint()) }

// Fingerprint returns eight characters that distinguish tokens without revealing them.
func (t Token) Fingerprint() string { return newAuthority(t).fingerprint }

// tokenSum returns a token's checksum. Without one, a mistyped or truncated token would look like
// the token of another cluster.
func tokenSum(body string) string {
	sum := sha256.Sum256([]byte(body))
	return hex.EncodeToString(sum[:4])
}

// ParseToken parses a token in exactly the form that [Token.String] returns. Errors never include
// the input, which is secret.
func ParseToken(s string) (Token, error) {
	var t Token
	prefix, rest, ok1 := strings.Cut(s, ".")
	secret, sum, ok2 := strings.Cut(rest, ".")
	if !ok1 || !ok2 || prefix != tokenPrefix {
		return t, fmt.Errorf("malformed cluster token: it has the form %s.SECRET.CHECKSUM, as `modmirror cluster token` prints it",
			tokenPrefix)
	}
	if tokenSum(prefix+"."+secret) != sum {
		return t, errors.New("malformed cluster token: its checksum is wrong, so a character was changed or lost: copy it again")
	}

	b, err := base64.RawURLEncoding.Strict().DecodeString(secret)
	if err != nil || len(b) != len(t.secret) {
		return t, errors.New("malformed cluster token: its secret is not 32 bytes in base64url: copy it again")
	}
	copy(t.secret[:], b)
	if t.String() != s { // the base64 decoder ignores newlines, so check the round trip
		return Token{}, errors.New("malformed cluster token: there are line breaks in it: copy it again")
	}
	return t, nil
}

// ReadToken reads a token from a file, ignoring surrounding white space.
func ReadToken(path string) (Token, error) {
	b, err := textfile.Read(path, textfile.MaxSize)
	if err != nil {
		return Token{}, fmt.Errorf("read the cluster token: %w", err)
	}

	// The BOM and zero bytes remain if a tool has trimmed or extended a UTF-16 file bytewise.
	for _, bom := range []string{"\xff\xfe", "\xfe\xff"} {
		b = bytes.TrimPrefix(b, []byte(bom))
	}
	text := strings.TrimSpace(strings.ReplaceAll(string(b), "\x00", ""))
	if text == "" {
		return Token{}, fmt.Errorf("%s: the file is empty; a cluster token is expected, as `modmirror cluster token` prints it", path)
	}

	t, err := ParseToken(text)
	if err != nil {
		return Token{}, fmt.Errorf("%s: %w", path, err)
	}
	return t, nil
}
