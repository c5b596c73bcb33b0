// Package checkpoint formats and verifies the checkpoints of a transparency log
// (c2sp.org/tlog-checkpoint), and the keys and cosignatures of its witnesses
// (c2sp.org/tlog-cosignature). It is not below sumdb, because the replicated catalog verifies
// checkpoints too.
package checkpoint

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
)

// MaxWitnesses is the maximum number of witnesses for a transparency log. A witness is an
// outside server that cosigns the log's checkpoints.
const MaxWitnesses = 16

const (
	maxCheckpoint   = 16 << 10 // bytes; MaxWitnesses cosignatures take less than 6 KiB
	maxWitnessName  = 255      // bytes
	cosignatureType = 0x04     // the first byte of the key material (c2sp.org/signed-note)
)

// Format returns the unsigned text of a checkpoint for the named log.
func Format(name string, t tlog.Tree) string {
	return fmt.Sprintf("%s\n%d\n%s\n", name, t.N, t.Hash)
}

// Open verifies the log's signature on a checkpoint, and returns its tree. It accepts only the text
// that [Format] returns for the log's name, and ignores cosignatures. An error matches
// [artifact.ErrVerification].
func Open(verifier note.Verifier, msg []byte) (tlog.Tree, error) {
	if len(msg) > maxCheckpoint {
		return tlog.Tree{}, fmt.Errorf("checkpoint of %d bytes is larger than %d: %w",
			len(msg), maxCheckpoint, artifact.ErrVerification)
	}

	n, err := note.Open(msg, note.VerifierList(verifier))
	if err != nil {
		return tlog.Tree{}, fmt.Errorf("checkpoint is not signed by %s+%08x: %v: %w",
			verifier.Name(), verifier.KeyHash(), err, artifact.ErrVerification)
	}

	tree, ok := parseCheckpoint(verifier.Name(), n.Text)
	if !ok {
		return tlog.Tree{}, fmt.Errorf("signed note %q is not a checkpoint of %s: %w",
			printable.Truncate(n.Text, 200), verifier.Name(), artifact.ErrVerification)
	}
	return tree, nil
}

// parseCheckpoint is the inverse of [Format]. It returns false for any other text.
func parseCheckpoint(name, text string) (tlog.Tree, bool) {
	lines := strings.Split(text, "\n") // name, size, root hash, and "" after the final newline
	if len(lines) != 4 {
		return tlog.Tree{}, false
	}
	size, err := strconv.ParseInt(lines[1], 10, 64)
	if err != nil || size < 0 || size > artifact.MaxTreeSize {
		return tlog.Tree{}, false
	}
	root, err := tlog.ParseHash(lines[2])
	if err != nil {
		return tlog.Tree{}, false
	}

	tree := tlog.Tree{N: size, Hash: root}
	return tree, Format(name, tree) == text
}

// Cosigners returns the witness keys that have validly cosigned the note msg, in the given order.
// Each public key counts only once. A cosignature does not cover the witness's name, so it could
// otherwise be copied and counted again under another name.
func Cosigners(msg []byte, witnesses []string) []string {
	if len(msg) > maxCheckpoint {
		return nil
	}

	var keys []string
	counted := map[string]bool{}
	for _, key := range witnesses {
		v, err := parseWitnessKey(key)
		if err != nil || counted[string(v.public)] {
			continue
		}
		if _, err := note.Open(msg, note.VerifierList(v)); err == nil {
			counted[string(v.public)] = true
			keys = append(keys, key)
		}
	}

	return keys
}

// NewWitnessVerifier returns a verifier for Ed25519 cosignatures (c2sp.org/tlog-cosignature). The
// key must be formatted exactly as by [FormatWitnessKey], so that callers can compare keys as
// strings. Verification does not depend on the current time.
func NewWitnessVerifier(key string) (note.Verifier, error) {
	v, err := parseWitnessKey(key)
	if err != nil {
		return nil, err
	}
	return v, nil
}

// FormatWitnessKey returns the verifier key of a witness: NAME+HASH+KEY.
func FormatWitnessKey(name string, public ed25519.PublicKey) string {
	v := witnessVerifier{name: name, public: public}
	return fmt.Sprintf("%s+%08x+%s", name, v.KeyHash(), base64.StdEncoding.EncodeToString(v.material()))
}

// parseWitnessKey parses NAME+HASH+KEY. Its errors do not quote key, because an operator may pass a
// secret by mistake.
func parseWitnessKey(key string) (witnessVerifier, error) {
	name, rest, _ := strings.Cut(key, "+")
	_, encoded, _ := strings.Cut(rest, "+")
	material, err := base64.StdEncoding.DecodeString(encoded)

	// Reject only spaces and control characters. The set of printable characters grows with each
	// Unicode version, and nodes of different releases must agree on which names are valid.
	illegal := func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }
	switch {
	case err != nil || name == "" || len(material) == 0:
		return witnessVerifier{}, errors.New("the key does not have the form NAME+HASH+KEY")
	case len(name) > maxWitnessName || !utf8.ValidString(name) || strings.ContainsFunc(name, illegal):
		return witnessVerifier{}, fmt.Errorf("the name in the key must be at most %d bytes of text without spaces",
			maxWitnessName)
	case material[0] != cosignatureType || len(material) != 1+ed25519.PublicKeySize:
		return witnessVerifier{}, errors.New("the key is not an Ed25519 cosignature key (type 0x04)")
	case FormatWitnessKey(name, material[1:]) != key:
		return witnessVerifier{}, errors.New("the hash in the key does not match the rest of it")
	}

	return witnessVerifier{name: name, public: material[1:]}, nil
}

// witnessVerifier is a [note.Verifier] for the cosignatures of one witness.
type witnessVerifier struct {
	name   string
	public ed25519.PublicKey
}

func (v witnessVerifier) material() []byte { return append([]byte{cosignatureType}, v.public...) }

func (v witnessVerifier) Name() string { return v.name }

func (v witnessVerifier) KeyHash() uint32 {
	sum := sha256.Sum256(append([]byte(v.name+"\n"), v.material()...))
	return binary.BigEndian.Uint32(sum[:])
}

func (v witnessVerifier) Verify(text, sig []byte) bool {
	const timestampLen = 8 // a cosignature begins with a Unix time
	if len(sig) != timestampLen+ed25519.SignatureSize {
		return false
	}

	seconds := int64(binary.BigEndian.Uint64(sig))
	if seconds < 0 {
		return false
	}

	signed := fmt.Appendf(nil, "cosignature/v1\ntime %d\n%s", seconds, text)
	return ed25519.Verify(v.public, signed, sig[timestampLen:])
}

// IsMajority reports whether cosigners contains more than half of the witnesses. It returns true
// if there are no witnesses.
func IsMajority(cosigners, witnesses []string) bool {
	n := 0
	for _, key := range witnesses {
		if slices.Contains(cosigners, key) {
			n++
		}
	}
	return len(witnesses) == 0 || n > len(witnesses)/2
}
