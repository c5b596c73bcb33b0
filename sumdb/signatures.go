package sumdb

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
)

// This file decides which signatures of a tree head the mirror keeps. See "Signatures" in the
// package comment.

// maxSourceHead is the maximum size of a tree head from a source, in bytes. c2sp.org/signed-note
// demands room for 16 signatures, and a post-quantum one takes several KiB.
const maxSourceHead = 128 << 10

// parseHead verifies v's signature on msg, and rebuilds the note in canonical form. That signature
// comes first. One for each other key with the database's name follows, as far as they fit into
// [artifact.MaxTreeHead]; see [otherSignatures]. An error matches [artifact.ErrVerification].
func parseHead(v note.Verifier, msg []byte) (head, error) {
	if len(msg) > maxSourceHead {
		return head{}, fmt.Errorf("tree head of %d bytes is larger than %d: %w",
			len(msg), maxSourceHead, artifact.ErrVerification)
	}
	n, err := note.Open(msg, note.VerifierList(v))
	if err != nil {
		return head{}, fmt.Errorf("tree head is not signed by %s+%08x: %v: %w",
			v.Name(), v.KeyHash(), err, artifact.ErrVerification)
	}

	others, hasSecond := otherSignatures(v, n)
	h := head{note: []byte(n.Text + "\n" + signatureLine(n.Sigs[0])), hasSecond: hasSecond}
	for _, sig := range others {
		if sig.Name != v.Name() || slices.Contains(h.otherKeys, sig.Hash) {
			continue
		}
		if line := signatureLine(sig); len(h.note)+len(line) <= artifact.MaxTreeHead {
			h.note = append(h.note, line...)
			h.otherKeys = append(h.otherKeys, sig.Hash)
		}
	}

	// The catalog applies the same check to the rebuilt note.
	if h.Tree, err = artifact.OpenTreeHead(v, h.note); err != nil {
		return head{}, err
	}
	return h, nil
}

// signatureLine formats sig with canonical base64.
func signatureLine(sig note.Signature) string {
	raw, _ := base64.StdEncoding.DecodeString(sig.Base64) // note.Open has checked the encoding
	return fmt.Sprintf("— %s %s\n", sig.Name, base64.StdEncoding.EncodeToString(raw))
}

// withoutOtherKeys removes the further signatures that [parseHead] has kept in a note of the
// named database. It leaves all other lines, so the result still needs verification.
func withoutOtherKeys(database string, msg []byte) []byte {
	split := bytes.LastIndex(msg, []byte("\n\n"))
	if split < 0 {
		return msg
	}

	text, signatures := msg[:split+2], msg[split+2:]
	kept := bytes.Clone(text)
	for line := range bytes.Lines(signatures) {
		isFirst := len(kept) == len(text)
		if isFirst || !bytes.HasPrefix(line, []byte("— "+database+" ")) {
			kept = append(kept, line...)
		}
	}
	return kept
}

// hasKeysOf reports whether each key that has signed other has also signed h. The second
// signature outweighs all unverified ones, which any proxy can make up.
func (h head) hasKeysOf(other head) bool {
	if h.hasSecond != other.hasSecond {
		return h.hasSecond
	}

	for _, key := range other.otherKeys {
		if !slices.Contains(h.otherKeys, key) {
			return false
		}
	}
	return true
}

// hasMoreKeysThan reports whether h has the keys of other, and at least one more.
func (h head) hasMoreKeysThan(other head) bool {
	return h.hasKeysOf(other) && !other.hasKeysOf(h)
}

// signatureRank orders the notes of one tree: first by the second signature, then by their key count.
func (h head) signatureRank() int {
	if h.hasSecond {
		return len(h.otherKeys) + artifact.MaxTreeHead // more than the keys that fit into any note
	}
	return len(h.otherKeys)
}
