package catalog

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Token is a credential that lets a client read private modules. The catalog stores only a hash of
// the token's secret. For a token of kind [CI], the secret looks like this:
//
//	mmt_70d9c57f05c1e8ee_CJ5TBHQKYPXOLE2ZOGCCTQKAV4
//
// The middle part is the token's ID, which is also its key in the catalog. The ID is a hash of the
// name, so no two tokens can share a name. Tokens of other kinds have an owner instead of a name;
// see [TokenKind].
type Token struct {
	Name    string            // such as "ci"
	Hash    [sha256.Size]byte // the SHA-256 of the secret
	Read    []string          // GOPRIVATE patterns of the modules that it may read
	Publish []string          // likewise, those that it may upload
	Admin   bool              // grants access to all operator routes on the client port
	// Edge is true if the token belongs to an edge cache. Such a token cannot have admin rights or
	// create other tokens.
	Edge    bool
	Created time.Time // according to the clock of the node that created it
	Expires time.Time // in whole seconds; zero if the token never expires
	By      string    // the operator who created it
	Used    time.Time // day of last use; zero if never used

	Kind TokenKind
	// Owner identifies who the token belongs to, such as "person alice@example.com". A token
	// derived from the CI token named ci has the owner "token ci".
	Owner string
	Label string // the owner's note, such as the name of a laptop
	// Parent is the ID of the token from which this one was derived. A token cannot outlive its
	// parent. Tokens that come from a sign-in have no parent.
	Parent string
	Claims string // the identity provider's claims at the owner's last sign-in; "" if unknown
}

// Limits on tokens.
const (
	maxTokenName = 64
	maxTokenRead = 1 << 10 // total length of the comma-separated patterns, in bytes

	// MaxUsed is the maximum number of tokens in a [UsedCommand].
	MaxUsed = 4096
)

const tokenPrefix = "mmt_"

// IsToken reports whether a credential has the form of a token's secret.
func IsToken(credential string) bool { return strings.HasPrefix(credential, tokenPrefix) }

// TokenID returns the ID of the CI token with the given name.
func TokenID(name string) string {
	sum := sha256.Sum256([]byte("modmirror token\x00" + name))
	return hex.EncodeToString(sum[:8])
}

// ID returns t's key in the catalog. It is derived from the name for a CI token, and from the
// secret's hash for other kinds.
func (t Token) ID() string {
	if t.Kind != CI {
		return HashID(t.Hash)
	}
	return TokenID(t.Name)
}

// NewSecret returns a new secret for the CI token t, and stores the secret's hash in t.Hash.
func (t *Token) NewSecret() string { return t.SecretFrom(rand.Text()) }

// SecretFrom is like [Token.NewSecret], but the caller supplies the random part.
func (t *Token) SecretFrom(random string) string {
	secret := tokenPrefix + t.ID() + "_" + random
	t.Hash = sha256.Sum256([]byte(secret))
	return secret
}

// Expired reports whether t has expired at the given time.
func (t Token) Expired(now time.Time) bool { return !t.Expires.IsZero() && !now.Before(t.Expires) }

var validTokenName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._@+-]*[A-Za-z0-9])?$`)

// Check returns an error that matches [artifact.ErrPolicy] if t is malformed.
func (t Token) Check() error {
	read := strings.Join(t.Read, ",")
	switch {
	case !validTokenName.MatchString(t.Name) || len(t.Name) > maxTokenName:
		return artifact.Rejected("a token's name %.100q: want at most %d letters, digits, and . _ @ + - between them",
			t.Name, maxTokenName)
	case len(read) > maxTokenRead || !arePlainPatterns(t.Read):
		return artifact.Rejected("the token %s has the invalid patterns %.100q: want at most %d bytes together",
			t.Name, t.Read, maxTokenRead)
	case !t.Expires.IsZero() && !t.Expires.After(t.Created):
		return artifact.Rejected("the token %s expires before it is made", t.Name)
	case len(read)+len(strings.Join(t.Publish, ",")) > maxTokenRead || !arePlainPatterns(t.Publish):
		return artifact.Rejected("the token %s has the invalid patterns %.100q: want at most %d bytes together",
			t.Name, t.Publish, maxTokenRead)
	case t.Edge && len(t.Publish) > 0:
		return artifact.Rejected("the token %s is for an edge, which cannot publish", t.Name)
	case t.Edge && t.Admin:
		return artifact.Rejected("the token %s is for an edge, which cannot administer the mirror", t.Name)
	case t.By == "" || len(t.By) > maxAuditField || !isPlain(t.By):
		return artifact.Rejected("the token %s has the invalid creator %.100q", t.Name, t.By)
	}
	return nil
}

// arePlainPatterns reports whether no pattern contains a comma or a control character.
func arePlainPatterns(patterns []string) bool {
	joined := strings.Join(patterns, ",")
	return isPlain(joined) && (len(patterns) == 0 || strings.Count(joined, ",") == len(patterns)-1)
}

// The key of a row in bucketTokens is the token's ID, 16 hexadecimal digits. The value is:
//
//	byte      1, or publisherFormat followed by the publish patterns as strings
//	string    name
//	32 bytes  hash
//	strings   read patterns, after their number as a uvarint
//	byte      role
//	uvarint   creation, in nanoseconds since 1970
//	uvarint   expiry, in seconds since 1970 (0: none)
//	string    creator
//	uvarint   last use, in days since 1970 (0: none)

// publisherFormat begins a token that may publish. It requires the feature level uploadLevel.
const publisherFormat = 2

// Values of the role byte in an encoded token.
const (
	roleReader byte = iota
	roleAdmin
	roleEdge // requires the feature level siteLevel
)

func (t Token) role() byte {
	switch {
	case t.Edge:
		return roleEdge
	case t.Admin:
		return roleAdmin
	}
	return roleReader
}

func appendToken(b []byte, t Token) ([]byte, error) {
	var expires, used int64
	if !t.Expires.IsZero() {
		expires = t.Expires.Unix()
	}
	if !t.Used.IsZero() {
		used = t.Used.Unix() / secondsPerDay
	}
	if !isEncodable(t.Created) || expires < 0 || used < 0 {
		return nil, fmt.Errorf("token %q: time out of range", t.Name)
	}

	if len(t.Publish) > 0 {
		b = appendStrings(append(b, publisherFormat), t.Publish)
	} else {
		b = append(b, rowFormat)
	}
	b = codec.AppendString(b, t.Name)
	b = append(b, t.Hash[:]...)
	b = appendStrings(b, t.Read)
	b = append(b, t.role())
	b = appendInts(b, t.Created.UnixNano(), expires)
	b = codec.AppendString(b, t.By)
	return appendInts(b, used), nil
}

const secondsPerDay = 24 * 60 * 60

func decodeToken(d *codec.Decoder) (t Token) {
	if f := d.Byte(); f == publisherFormat {
		t.Publish = decodeStrings(d, math.MaxInt64, "patterns")
	} else if f != rowFormat {
		d.Fail("format %d of a token is not known to this version of modmirror", f)
	}
	t.Name = d.Text()
	copy(t.Hash[:], d.Take(len(t.Hash)))
	t.Read = decodeStrings(d, math.MaxInt64, "patterns")

	role := d.Byte()
	t.Admin = role == roleAdmin
	t.Edge = role == roleEdge
	if role > roleEdge {
		d.Fail("role %d of a token is not known to this version of modmirror", role)
	}

	t.Created = time.Unix(0, d.Int()).UTC()
	if s := d.Int(); s > 0 {
		t.Expires = time.Unix(s, 0).UTC()
	}
	t.By = d.Text()
	if day := d.Int(); day > 0 && day < 1<<32 {
		t.Used = time.Unix(day*secondsPerDay, 0).UTC()
	}
	return t
}

func parseToken(id, row []byte) (Token, error) {
	d := codec.Decoder{Rest: row}
	t := decodeToken(&d)
	if err := d.End(); err != nil {
		return Token{}, err
	}

	if reencoded, err := appendToken(nil, t); err != nil || !bytes.Equal(reencoded, row) || t.ID() != string(id) {
		return Token{}, fmt.Errorf("not in canonical form (%v)", err)
	}
	return t, t.Check()
}

// tokens reads and changes CI tokens in a transaction.
type tokens struct{ tx Tx }

func (s tokens) token(id string) (t Token, ok bool, err error) {
	row := s.tx.get(bucketTokens, []byte(id))
	if row == nil {
		return Token{}, false, nil
	}
	if t, err = parseToken([]byte(id), row); err != nil {
		return Token{}, false, damaged(err, "token %q", id)
	}
	return t, true, nil
}

// anyToken returns the token with the given id, whatever its kind.
func (s tokens) anyToken(id string) (t Token, ok bool, err error) {
	t, ok, err = s.token(id)
	if ok || err != nil {
		return t, ok, err
	}
	return ownedTokens(s).token(id)
}

// put writes a token of any kind.
func (s tokens) put(t Token) error {
	if t.Kind != CI {
		return ownedTokens(s).put(t)
	}
	row, err := appendToken(nil, t)
	if err != nil {
		return err
	}
	return s.tx.bucket(bucketTokens).Put([]byte(t.ID()), row)
}

// Rights returns a human-readable summary of what t permits and when it expires.
func (t Token) Rights() string {
	if t.Admin && len(t.Read)+len(t.Publish) == 0 {
		return "administers the mirror (tokens, policy, removals, ledger), " + t.expiry()
	}
	return t.rights(", administers the mirror (tokens, policy, removals, ledger)")
}

// auditedRights is like [Token.Rights], but for the audit log. Its wording must never change,
// because all releases must write identical rows.
func (t Token) auditedRights() string { return t.rights(", administers tokens") }

func (t Token) rights(adminText string) string {
	text := "reads public modules only"
	if len(t.Read) > 0 {
		text = "reads " + strings.Join(t.Read, ", ")
	}
	if len(t.Publish) > 0 {
		text += ", publishes " + strings.Join(t.Publish, ", ")
	}
	if t.Admin {
		text += adminText
	}
	if t.Edge {
		text += ", is for an edge"
	}
	return text + ", " + t.expiry()
}

func (t Token) expiry() string {
	if t.Expires.IsZero() {
		return "does not expire"
	}
	return "expires " + t.Expires.UTC().Format(time.RFC3339)
}

func (k *checker) checkTokenRow(id, row []byte) error {
	if _, err := parseToken(id, row); err != nil {
		return k.report("token %q: %w", id, err)
	}
	return nil
}
