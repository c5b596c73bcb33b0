// Package rules defines the signed format in which a centre sends its rules to other sites.
//
// A centre is a cluster with a signing key. A site is an edge, or a mirror that imports bundles. To
// authenticate a message body, the centre signs a short [Statement] that contains the body's hash,
// in the signed note format (c2sp.org/signed-note):
//
//	modmirror rules 1
//	cluster 5TBHQKYPXOLE2ZOGCCTQKAV4CJ
//	index 48211
//	issued 2030-01-31T18:00:00.25Z
//	for bundle
//	sha256 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
//
//	— modmirror Az3grlgtzPICa5OS8npVmf1Myq/5IZniMp+ZJurmRDeOoRDe4URYN7u5/Zhcyv2q1gGzGku9nTo+…
//
// If the statement's kind is "rules", the body is the JSON encoding of [Rules].
//
// Promises:
//
//   - A statement of one kind is never accepted as another kind.
//   - Equal rules have the same encoding, so a digest identifies them.
//   - Rules are always sent in full. A site that has missed earlier rules needs only the newest.
package rules

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/note"
)

// These are values of [Statement.Kind]. Callers may define other kinds, using lowercase letters and
// dashes.
const (
	KindRules  = "rules"  // the body is a [Rules]
	KindBundle = "bundle" // the body is a bundle's list of contents
)

// ForBundle is the value of [Statement.For] in a bundle.
const ForBundle = "bundle"

// MaxSigned is the maximum size of a signed [Statement], in bytes.
const MaxSigned = 2 << 10

// ErrUnverified means that a statement is not signed with the expected key, or that a body does not
// match the signed hash.
var ErrUnverified = errors.New("the primary mirror's signature does not match")

// Statement is the text that a cluster signs to authenticate a message body. It contains the body's
// hash, and says who issued it, when, and for whom.
type Statement struct {
	Kind    string
	Cluster string    // the id of the signing cluster
	Index   uint64    // the Raft log index as of which the body is current
	Issued  time.Time // the time of signing, by the clock of the signing node
	For     string    // the nonce of a request, or [ForBundle]; 1 to 256 visible ASCII characters
	Digest  [sha256.Size]byte
}

var (
	firstLinePattern = regexp.MustCompile(`^modmirror ([a-z-]{1,32}) ([0-9]{1,9})\n`)
	statementPattern = sync.OnceValue(func() *regexp.Regexp { // compiled lazily, to keep startup fast
		return regexp.MustCompile(`^modmirror ([a-z-]{1,32}) 1\ncluster ([!-~]{1,256})\nindex ([0-9]{1,20})\n` +
			`issued ([!-~]{1,40})\nfor ([!-~]{1,256})\nsha256 ([0-9a-f]{64})\n$`)
	})
)

func (st Statement) text() string {
	return fmt.Sprintf("modmirror %s 1\ncluster %s\nindex %d\nissued %s\nfor %s\nsha256 %x\n",
		st.Kind, st.Cluster, st.Index, st.Issued.UTC().Format(time.RFC3339Nano), st.For, st.Digest)
}

// parse parses a statement. It accepts only the exact format that [Statement.text] produces.
func parse(text string) (Statement, error) {
	if m := firstLinePattern.FindStringSubmatch(text); m != nil && m[2] != "1" {
		return Statement{}, fmt.Errorf("the statement has format %s; upgrade modmirror here", m[2])
	}
	m := statementPattern().FindStringSubmatch(text)
	if m == nil {
		return Statement{}, errors.New("malformed statement")
	}

	st := Statement{Kind: m[1], Cluster: m[2], For: m[5]}
	// Parse errors can be ignored, because the round-trip check below catches them.
	st.Index, _ = strconv.ParseUint(m[3], 10, 64)
	st.Issued, _ = time.Parse(time.RFC3339Nano, m[4])
	_, _ = hex.Decode(st.Digest[:], []byte(m[6]))
	if st.text() != text {
		return Statement{}, errors.New("malformed index or time in a statement")
	}
	return st, nil
}

// Sign returns st as a signed note. It fails unless the statement round-trips through the parser.
// An untrusted value in st.For, such as a request's nonce, therefore cannot inject extra lines.
func Sign(s note.Signer, st Statement) ([]byte, error) {
	text := st.text()
	if _, err := parse(text); err != nil {
		return nil, fmt.Errorf("sign %.40q for %.40q: %w", st.Kind, st.For, err)
	}
	return note.Sign(&note.Note{Text: text}, s)
}

// Open returns the statement in a note, if v has signed it and it is of the given kind. The caller
// must compare [Statement.For] with the nonce that it sent, and call [Statement.Check].
func Open(signed []byte, v note.Verifier, kind string) (Statement, error) {
	if len(signed) > MaxSigned {
		return Statement{}, fmt.Errorf("a statement of %d bytes: %w", len(signed), ErrUnverified)
	}

	n, err := note.Open(signed, note.VerifierList(v))
	if errors.As(err, new(*note.UnverifiedNoteError)) {
		return Statement{}, fmt.Errorf("%w: the statement is not signed with the key %s+%08x; "+
			"compare it with modmirror signing-key at the primary mirror", ErrUnverified, v.Name(), v.KeyHash())
	}
	if err != nil {
		return Statement{}, fmt.Errorf("%w: %v", ErrUnverified, err)
	}
	if len(n.UnverifiedSigs) > 0 {
		return Statement{}, fmt.Errorf("%w: the statement has further signatures", ErrUnverified)
	}

	st, err := parse(n.Text)
	if err == nil && st.Kind != kind {
		return Statement{}, fmt.Errorf("%w: the statement is about %s, not about %s", ErrUnverified, st.Kind, kind)
	}
	return st, err
}

// OpenTrusted parses a signed statement without verifying it. Use it only for data that [Open] has
// already accepted.
func OpenTrusted(signed []byte) (Statement, error) {
	text, _, _ := strings.Cut(string(signed), "\n\n")
	return parse(text + "\n")
}

// KeyID returns the hash of the key that signed a note. The note must already have been verified by
// [Open].
func KeyID(signed []byte) uint32 {
	var id [4]byte
	signature, _ := base64.StdEncoding.DecodeString(string(signed[bytes.LastIndexByte(signed, ' ')+1:]))
	copy(id[:], signature)
	return binary.BigEndian.Uint32(id[:])
}

// Check returns an error that matches [ErrUnverified] unless st.Digest is the SHA-256 of body.
func (st Statement) Check(body []byte) error {
	if have := sha256.Sum256(body); have != st.Digest {
		return fmt.Errorf("%w: it is for %s with the SHA-256 %x, not %x", ErrUnverified, st.Kind, st.Digest, have)
	}
	return nil
}

// Before reports whether st is older than o. Statements from one cluster are ordered by log index.
// A restore creates a new cluster id and can lower the index, so statements from different clusters
// are ordered by time.
func (st Statement) Before(o Statement) bool {
	if st.Cluster == o.Cluster && st.Index != o.Index {
		return st.Index < o.Index
	}
	return st.Issued.Before(o.Issued)
}

// NewKey returns a new Ed25519 key pair, for [note.NewSigner] and [note.NewVerifier].
func NewKey() (signer, verifier string, err error) { return note.GenerateKey(rand.Reader, "modmirror") }
