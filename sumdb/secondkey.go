package sumdb

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/sumdb/note"
)

// This file knows the second key of sum.golang.org. See "The second signature" in the package
// comment.

// publicKey is the first key of sum.golang.org. A client whose GOSUMDB has this value requires only
// that signature.
const publicKey = "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"

// publicSecondKey is its ML-DSA-44 key, as in cmd/go/internal/modfetch/key.go.
//
//go:embed sum.golang.org.mldsa.txt
var publicSecondKey string

var publicSecondVerifier = sync.OnceValues(func() (note.Verifier, error) {
	return note.NewVerifier(strings.TrimSpace(publicSecondKey))
})

// These texts report a tree head without the second signature. The cause follows a subject, such as
// "the newest tree head of sum.golang.org".
const (
	SecondSignatureCause = "has no valid second signature (ML-DSA), " +
		"so Go 1.26.12, 1.27.5 and later can fail to verify modules"
	SecondSignatureRemedy = "import a new bundle into an offline mirror, and give any other mirror an upstream " +
		"that passes on both signatures; until then, clients can set GOSUMDB=" + publicKey
)

// secondKey returns the key whose signature the go command requires beside that of first, or nil.
// A binary without ML-DSA, as one for FIPS 140-3 module v1.0, knows no such key.
func secondKey(first note.Verifier) note.Verifier {
	if !strings.HasPrefix(publicKey, fmt.Sprintf("%s+%08x+", first.Name(), first.KeyHash())) {
		return nil
	}

	second, err := publicSecondVerifier()
	if err != nil {
		return nil
	}
	return second
}

// otherSignatures returns the signatures of n that first has not verified. Of those that claim to be
// by [secondKey], it keeps only a valid one. That one comes first, so that it always fits into a note.
func otherSignatures(first note.Verifier, n *note.Note) (sigs []note.Signature, hasSecond bool) {
	second := secondKey(first)
	if second == nil {
		return n.UnverifiedSigs, false
	}

	// note.Open checks only the first signature of each key, so it gets one line at a time.
	for _, sig := range n.UnverifiedSigs {
		if sig.Name != second.Name() || sig.Hash != second.KeyHash() {
			sigs = append(sigs, sig)
			continue
		}
		if hasSecond {
			continue
		}
		if _, err := note.Open([]byte(n.Text+"\n"+signatureLine(sig)), note.VerifierList(second)); err == nil {
			sigs = slices.Insert(sigs, 0, sig)
			hasSecond = true
		}
	}
	return sigs, hasSecond
}

// lacksSecond reports whether the go command requires a second signature that h does not have.
func (hist *history) lacksSecond(h head) bool { return hist.needsSecond && !h.hasSecond }

// LacksSecondSignature reports whether signed is a valid tree head for the given verifier key, but
// lacks a second signature that the go command requires.
func LacksSecondSignature(key string, signed []byte) bool {
	first, err := note.NewVerifier(key)
	if err != nil || secondKey(first) == nil {
		return false
	}

	h, err := parseHead(first, signed)
	return err == nil && !h.hasSecond
}
