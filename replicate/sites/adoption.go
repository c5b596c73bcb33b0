package sites

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

// byCentre is recorded as the author of the policies, removals and blocks that a site copies from
// its centre. When the centre withdraws a rule, the site undoes only entries with this author.
const byCentre = guard.ByCentre

// signedRules is a set of rules received from a centre, with the statement that signs it. It is
// immutable.
type signedRules struct {
	signedStatement
	body  []byte
	rules *rules.Rules
}

// signedStatement pairs a parsed [rules.Statement] with its original signed text.
type signedStatement struct {
	rules.Statement
	signed []byte
}

// maxSkew is the largest plausible error of a centre's clock.
const maxSkew = 24 * time.Hour

// isOlder reports whether the receiver is older than other, and so must not replace it.
//
// An attacker with a stolen key can sign a statement with an arbitrarily high log index and
// timestamp. That must not block the rules signed with the replacement key. Statements signed with
// different keys are therefore compared by time only, and one dated more than maxSkew in the future
// counts as older than a plausible one.
func (s signedStatement) isOlder(other signedStatement) bool {
	if rules.KeyID(s.signed) == rules.KeyID(other.signed) {
		return s.Before(other.Statement)
	}

	limit := time.Now().Add(maxSkew)
	if s.Issued.After(limit) != other.Issued.After(limit) {
		return s.Issued.After(limit)
	}
	return s.Issued.Before(other.Issued)
}

// hasSameSigner reports whether both statements were signed by the same cluster with the same key.
func (s signedStatement) hasSameSigner(other signedStatement) bool {
	return s.Cluster == other.Cluster && rules.KeyID(s.signed) == rules.KeyID(other.signed)
}

// parseRules checks body against the hash in the centre's signed statement st, and decodes the
// rules in it. If the site is already enforcing the same rules, it reuses their decoded form.
func (s *Site) parseRules(st rules.Statement, signed, body []byte) (*signedRules, error) {
	if err := st.Check(body); err != nil {
		return nil, err
	}

	statement := signedStatement{Statement: st, signed: bytes.Clone(signed)}
	if old := s.current.Load(); old != nil && old.Digest == st.Digest {
		return &signedRules{signedStatement: statement, body: old.body, rules: old.rules}, nil
	}

	decoded, err := rules.Decode(body)
	if err != nil {
		return nil, err
	}
	return &signedRules{signedStatement: statement, body: bytes.Clone(body), rules: &decoded}, nil
}

// row converts the rules to a catalog row. The body is compressed to fit into one Raft log entry.
func (a *signedRules) row() (catalog.Adopted, error) {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(a.body)
	err = errors.Join(err, w.Close())
	return catalog.Adopted{Statement: a.signed, Body: packed.Bytes()}, err
}

// storedRules identifies the centre's rules that this site has stored in its catalog. It is zero if
// there are none.
type storedRules struct {
	signedStatement
	id [32]byte
}

// load reads the rules from the catalog, and enforces them if they are newer than those in memory.
// It does not verify their signature: that was done before they were committed, and the key may
// have been replaced since.
func (s *Site) load(ctx context.Context) (stored storedRules, err error) {
	row, err := s.config.Replica.Sites.Adopted(ctx)
	if err != nil || row.Statement == nil {
		return stored, err
	}

	stored.id = row.ID()
	stored.signed = row.Statement
	if stored.Statement, err = rules.OpenTrusted(row.Statement); err != nil {
		return stored, fmt.Errorf("the adopted rules: %w", err)
	}
	if current := s.current.Load(); current != nil && !current.isOlder(stored.signedStatement) {
		return stored, nil
	}

	body, readErr := decompress(row.Body)
	a, decodeErr := s.parseRules(stored.Statement, row.Statement, body)
	if err := errors.Join(readErr, decodeErr); err != nil {
		return stored, fmt.Errorf("the adopted rules: %w", err)
	}

	// The only possible error is that even newer rules have just arrived, which is harmless.
	_ = s.enforceIfNewer(a, fromCatalog)
	return stored, nil
}

// decompress returns the encoded rules, given the compressed body of their catalog row.
func decompress(compressed []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, rules.MaxBody))
}

// removalsOf returns the versions that a site must remove, according to rules of the given time.
//
// Besides the centre's removals, these include disowned versions: public versions under a private
// module's path, which the centre's operator has rejected as a stranger's code. The operator may
// have accepted such a version at first, in which case the site may have stored it as private.
func removalsOf(r *rules.Rules, issued time.Time) (all []rules.Refusal) {
	const reason = "it was published by a stranger, and is not the private module"

	for _, d := range r.Shadowed {
		if !d.Adopted {
			all = append(all, rules.Refusal{Module: d.Module, Version: d.Version, Time: issued, Reason: reason})
		}
	}
	return append(all, r.Removals...)
}

// nextPolicy returns the command that replaces the stored policy with the centre's. If no change is
// needed, ok is false. A site that gets its rules from bundles keeps its own policy as long as the
// centre has none.
func (s *Site) nextPolicy(current *signedRules, stored artifact.Policy) (c catalog.PolicyCommand, ok bool, err error) {
	want := current.rules.Policy
	if want.Version == 0 {
		keepsOwnPolicy := !s.hasLink() && !strings.HasPrefix(stored.By, byCentre)
		if stored.Version == 0 || keepsOwnPolicy {
			return c, false, nil
		}
		want.Text = "rules: []\n"
	}
	if want.Text == stored.Text {
		return c, false, nil
	}

	c = catalog.PolicyCommand{
		Version: stored.Version + 1,
		Text:    want.Text,
		By:      fmt.Sprintf("%s (its policy %d)", byCentre, want.Version),
	}
	parsed, err := policy.ParseStored(want.Text)
	if err != nil {
		return c, true, fmt.Errorf("policy %d of the primary mirror cannot be read; upgrade modmirror here: %w",
			want.Version, err)
	}
	c.Keys = parsed.Keys()
	return c, true, nil
}
