package catalog

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// TokenKind identifies how a token was created. Tokens of every kind except CI are called owned
// tokens, because they have an owner instead of a name. An owned token always expires, and its ID
// is a prefix of its hash.
type TokenKind byte

// Token kinds. The numeric values are stored in the catalog and must not change.
const (
	CI       TokenKind = iota // a named token created by an operator
	Personal                  // created by its owner; the secret starts with mmt_p_
	Session                   // a browser cookie; the secret starts with mmt_s_
	// Rotated is the previous secret of a CI token whose secret has been replaced. It remains valid
	// for a grace period.
	Rotated
)

func (k TokenKind) String() string { return [...]string{"ci", "personal", "session", "rotated"}[k] }

// Limits on owned tokens.
const (
	MaxPersonal  = 100      // unexpired personal tokens of one owner
	MaxSessions  = 20       // per owner; a new session replaces the oldest
	MaxOwnedRead = 32 << 10 // total length of the comma-separated read patterns, in bytes

	maxLabel  = 100 // bytes
	maxPerson = 160 // bytes
)

const (
	personalSecretPrefix = tokenPrefix + "p_"
	sessionSecretPrefix  = tokenPrefix + "s_"

	personPrefix = "person "
	ciPrefix     = "token "
)

// NewPersonalSecret returns the secret of a new personal token, and its hash.
func NewPersonalSecret() (secret string, hash [sha256.Size]byte) {
	return PersonalSecretFrom(rand.Text())
}

// PersonalSecretFrom is like [NewPersonalSecret], but the caller supplies the random part.
func PersonalSecretFrom(random string) (secret string, hash [sha256.Size]byte) {
	return withHash(personalSecretPrefix + random)
}

// NewSessionSecret returns the secret of a new session, and its hash.
func NewSessionSecret() (secret string, hash [sha256.Size]byte) {
	return withHash(sessionSecretPrefix + rand.Text())
}

func withHash(secret string) (string, [sha256.Size]byte) {
	return secret, sha256.Sum256([]byte(secret))
}

// IsOwnedSecret reports whether a credential has the form of a personal token or a session.
func IsOwnedSecret(credential string) bool {
	return strings.HasPrefix(credential, personalSecretPrefix) || IsSessionSecret(credential)
}

// IsSessionSecret reports whether a credential has the form of a browser session's secret.
func IsSessionSecret(credential string) bool {
	return strings.HasPrefix(credential, sessionSecretPrefix)
}

// HashID returns the ID of an owned token, given the hash of its secret.
func HashID(hash [sha256.Size]byte) string { return hex.EncodeToString(hash[:8]) }

// Holder returns the name under which t acts, such as "token ci" or "person alice@example.com".
// Tokens that are created using t get this name as their owner.
func (t Token) Holder() string {
	if t.Kind == CI {
		return ciPrefix + t.Name
	}
	return t.Owner
}

// Person returns the person who owns t, or "".
func (t Token) Person() string {
	if person, ok := strings.CutPrefix(t.Owner, personPrefix); ok {
		return person
	}
	return ""
}

// OwnerOf converts a result of [PersonName] to a [Token.Owner] value.
func OwnerOf(person string) string { return personPrefix + person }

const personBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._@+-:/"

// PersonName derives a user name from an identity provider's claim. Unusual bytes are
// percent-encoded, and the tail of an overlong name is replaced with a hash. The result is a single
// ASCII word, and distinct claims yield distinct names.
func PersonName(claim string) string {
	var name []byte
	for _, c := range []byte(claim) {
		if strings.IndexByte(personBytes, c) >= 0 {
			name = append(name, c)
		} else {
			name = fmt.Appendf(name, "%%%02X", c)
		}
	}

	if len(name) > maxPerson {
		sum := sha256.Sum256([]byte(claim))
		const hashBytes = 16
		const suffixLen = len("~") + 2*hashBytes
		name = fmt.Appendf(name[:maxPerson-suffixLen], "~%x", sum[:hashBytes])
	}
	return string(name)
}

// IsPersonName reports whether name has the form that [PersonName] returns.
func IsPersonName(name string) bool {
	return name != "" && len(name) <= maxPerson && strings.Trim(name, personBytes+"%~") == ""
}

// IsHolder reports whether a name has the form that [Token.Holder] returns.
func IsHolder(owner string) bool {
	if name, ok := strings.CutPrefix(owner, ciPrefix); ok {
		return len(name) <= maxTokenName && validTokenName.MatchString(name)
	}
	person, ok := strings.CutPrefix(owner, personPrefix)
	return ok && IsPersonName(person)
}

// Label sanitizes and truncates untrusted text for use as a [Token.Label].
func Label(text string) string { return plainText(text, maxLabel) }

// plainText returns at most limit bytes of text, for which isPlain is true.
func plainText(text string, limit int) string {
	var label []byte
	for _, r := range strings.TrimSpace(text) {
		s := string(r)
		if !isPlain(s) {
			s = "?"
		}
		if len(label)+len(s) > limit {
			break
		}
		label = append(label, s...)
	}
	return string(label)
}

// checkOwned returns an error that matches [artifact.ErrPolicy] if the owned token t is malformed.
func (t Token) checkOwned() error {
	read := strings.Join(t.Read, ",")
	hasCIFields := t.Kind == CI || t.Name != "" || t.By != ""
	validLabel := len(t.Label) <= maxLabel && isPlain(t.Label)
	validParent := len(t.Parent) <= len(t.ID()) && isPlain(t.Parent)

	var problem string
	switch {
	case hasCIFields || !IsHolder(t.Owner):
		problem = "it has no valid owner"
	case len(read) > MaxOwnedRead:
		problem = fmt.Sprintf("its %d read patterns have more than %d bytes together", len(t.Read), MaxOwnedRead)
	case !arePlainPatterns(t.Read):
		problem = "a read pattern has a comma or a control character"
	case len(strings.Join(t.Publish, ",")) > MaxOwnedRead || !arePlainPatterns(t.Publish):
		problem = "its publish patterns are too long or malformed"
	case !validLabel || !validParent:
		problem = "its label or parent is malformed"
	case len(t.Claims) > MaxClaims:
		problem = fmt.Sprintf("its claims have more than %d bytes", MaxClaims)
	case t.Expires.Unix() <= 0:
		problem = "it has no expiry"
	default:
		return nil
	}
	return artifact.Rejected("invalid %s token of %.200q: %s", t.Kind, t.Owner, problem)
}

// Rows of bucketOwned:
//
//	<id>  a row as in bucketTokens, without name and creator; byte kind, strings owner, label and
//	      parent, and the string claims unless it is empty
//
// Rows of bucketOwners:
//
//	<owner> \0 <id>  byte kind
//	<owner> \0       8 bytes, nanoseconds since 1970 at which all tokens of the owner were revoked

func appendOwned(b []byte, t Token) ([]byte, error) {
	b, err := appendToken(b, t)
	b = append(b, byte(t.Kind))
	b = codec.AppendString(b, t.Owner)
	b = codec.AppendString(b, t.Label)
	return codec.AppendString(b, t.Parent), err
}

func decodeOwned(d *codec.Decoder) Token {
	t := decodeToken(d)
	if kind := TokenKind(d.Byte()); kind <= Rotated {
		t.Kind = kind
	} else {
		d.Fail("kind %d of a token is not known to this version of modmirror", byte(kind))
	}
	t.Owner = d.Text()
	t.Label = d.Text()
	t.Parent = d.Text()
	return t
}

func parseOwned(id, row []byte) (Token, error) {
	d := codec.Decoder{Rest: row}
	t := decodeOwned(&d)
	if len(d.Rest) > 0 {
		t.Claims = d.Text()
	}
	if err := d.End(); err != nil {
		return Token{}, err
	}

	reencoded, err := appendOwned(nil, t)
	if err != nil || !bytes.Equal(appendClaims(reencoded, t), row) || t.ID() != string(id) {
		return Token{}, fmt.Errorf("not in canonical form (%v)", err)
	}
	return t, t.checkOwned()
}

func ownerKey(owner, id string) []byte { return []byte(owner + "\x00" + id) }

// ownedTokens reads and changes personal tokens, sessions and rotated tokens in a transaction.
type ownedTokens struct{ tx Tx }

func (s ownedTokens) token(id string) (t Token, ok bool, err error) {
	row := s.tx.get(bucketOwned, []byte(id))
	if row == nil {
		return Token{}, false, nil
	}
	if t, err = parseOwned([]byte(id), row); err != nil {
		return Token{}, false, damaged(err, "token %q", id)
	}
	return t, true, nil
}

// byOwner returns the tokens of an owner, oldest first.
func (s ownedTokens) byOwner(owner string) (all []Token, err error) {
	b := s.tx.bucket(bucketOwners)
	prefix := ownerKey(owner, "")
	if b == nil {
		return nil, nil
	}

	for key := range withPrefix(b, prefix) {
		if len(key) == len(prefix) {
			continue // this row holds the owner's revocation time, not a token
		}
		t, ok, err := s.token(string(key[len(prefix):]))
		if err != nil {
			return nil, err
		}
		if !ok || t.Owner != owner {
			return nil, damaged(errors.New("its token is not there"), "catalog row g %q", key)
		}
		all = append(all, t)
	}

	slices.SortStableFunc(all, func(a, b Token) int { return a.Created.Compare(b.Created) })
	return all, nil
}

// revokedAt returns when all tokens of an owner were last revoked, or the zero time.
func (s ownedTokens) revokedAt(owner string) time.Time {
	if v := s.tx.get(bucketOwners, ownerKey(owner, "")); len(v) == 8 {
		return time.Unix(0, fromBigEndian(v))
	}
	return time.Time{}
}

func (s ownedTokens) put(t Token) error {
	row, err := appendOwned(nil, t)
	if err != nil {
		return err
	}
	return errors.Join(
		s.tx.bucket(bucketOwned).Put([]byte(t.ID()), appendClaims(row, t)),
		s.tx.bucket(bucketOwners).Put(ownerKey(t.Owner, t.ID()), []byte{byte(t.Kind)}))
}

func (s ownedTokens) delete(all ...Token) (err error) {
	for _, t := range all {
		err = errors.Join(err,
			s.tx.bucket(bucketOwned).Delete([]byte(t.ID())),
			s.tx.bucket(bucketOwners).Delete(ownerKey(t.Owner, t.ID())))
	}
	return err
}

// deleteAll revokes all tokens of an owner. It does nothing if the feature level is below
// peopleLevel, which introduced owned tokens.
func (s ownedTokens) deleteAll(owner string) error {
	all, err := s.byOwner(owner)
	if err != nil {
		return err
	}
	return errors.Join(s.delete(all...), s.tx.markRevoked(all...))
}

func (k *checker) checkOwnedRow(id, row []byte) error {
	t, err := parseOwned(id, row)
	if err != nil {
		return k.report("token %q: %w", id, err)
	}
	if !bytes.Equal(k.tx.get(bucketOwners, ownerKey(t.Owner, t.ID())), []byte{byte(t.Kind)}) {
		return k.report("token %q: it is missing from the tokens of its owner", id)
	}
	return nil
}

func (k *checker) checkOwnerRow(key, value []byte) error {
	owner, id, ok := strings.Cut(string(key), "\x00")
	badRevocation := id == "" && len(value) != 8
	if !ok || !IsHolder(owner) || badRevocation {
		return k.report("owner %q: malformed row", key)
	}

	t, ok, err := ownedTokens{k.tx}.token(id)
	missing := !ok || t.Owner != owner
	if id != "" && err == nil && missing {
		return k.report("owner %q: its token is not there", key)
	}
	return nil
}
