package rules

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"modmirror/mirror/artifact/names"
)

// An edge must hide the advisories about secret modules: the private ones for which it gets no entry.
// [Rules.Withheld] recognizes most of them, but also some public modules. For example, the fingerprint
// of corp.example/[rs]* also matches corp.example/tools, whose advisories govulncheck must get. So the
// centre corrects the fingerprints for each module in its feeds.
//
// A list of the secret modules alone would not do. An edge keeps its old feed until the new one has
// arrived, and the new rules know only the modules in the new one.

// Corrections lists the modules in the advisory feeds for which [Rules.Withheld] gives the wrong
// result. Each list is sorted, and has the results of hashOfPath.
type Corrections struct {
	NotSecret []string `json:"notSecret,omitempty"`
	Secret    []string `json:"secret,omitempty"` // private without an entry, so no fingerprint matches
}

// Correct returns the corrections of fingerprints for the given module paths. It returns nil if there
// is nothing to hide.
func Correct(fingerprints []names.Fingerprint, paths []string, isSecret func(modulePath string) bool) *Corrections {
	var c Corrections
	for _, path := range paths {
		switch matches, secret := matchesAny(fingerprints, path), isSecret(path); {
		case matches && !secret:
			c.NotSecret = append(c.NotSecret, hashOfPath(path))
		case secret && !matches:
			c.Secret = append(c.Secret, hashOfPath(path))
		}
	}
	if len(paths) == 0 || len(fingerprints)+len(c.Secret) == 0 {
		return nil
	}

	slices.Sort(c.NotSecret)
	slices.Sort(c.Secret)
	return &c
}

// IsSecret reports whether a module that an advisory names is secret at the centre. The result is
// false if r is nil or has no corrections, because the fingerprints alone would hide public modules.
func (r *Rules) IsSecret(modulePath string) bool {
	if r == nil || r.Corrections == nil {
		return false
	}
	if matchesAny(r.Withheld, modulePath) {
		return !hasPath(r.Corrections.NotSecret, modulePath)
	}
	return hasPath(r.Corrections.Secret, modulePath)
}

func matchesAny(fingerprints []names.Fingerprint, modulePath string) bool {
	return slices.ContainsFunc(fingerprints, func(f names.Fingerprint) bool { return f.Match(modulePath) })
}

func hasPath(hashes []string, modulePath string) bool {
	if len(hashes) == 0 {
		return false
	}
	_, found := slices.BinarySearch(hashes, hashOfPath(modulePath))
	return found
}

// hashOfPath stands for a path in the rules, which name no module beyond their reader's permissions.
func hashOfPath(modulePath string) string {
	sum := sha256.Sum256([]byte(names.Canonical(modulePath)))
	return hex.EncodeToString(sum[:8])
}
