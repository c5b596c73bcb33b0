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

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

// byCentre is recorded as the author of the policies, removals and blocks that a site copies from
// its centre. When the centre withdraws a rule, the site undoes only entries with this author.
const byCentre = guard.ByCentre

// adoption is a set of rules received from a centre, with the statement that signs it. It is
// immutable.
type adoption struct {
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

// isOlder reports whether the receiver is older than o, and so must not replace it.
//
// An attacker with a stolen key can sign any index and time. That must not block the rules signed
// with the replacement key. Statements signed with different keys are therefore compared by time
// only, and one dated more than maxSkew in the future counts as older than a plausible one.
func (i signedStatement) isOlder(o signedStatement) bool {
	if rules.KeyID(i.signed) == rules.KeyID(o.signed) {
		return i.Before(o.Statement)
	}

	limit := time.Now().Add(maxSkew)
	if i.Issued.After(limit) != o.Issued.After(limit) {
		return i.Issued.After(limit)
	}
	return i.Issued.Before(o.Issued)
}

// hasSignerOf reports whether both statements were signed by the same cluster with the same key.
func (i signedStatement) hasSignerOf(o signedStatement) bool {
	return i.Cluster == o.Cluster && rules.KeyID(i.signed) == rules.KeyID(o.signed)
}

func (s *Site) newAdoption(st rules.Statement, signed, body []byte) (*adoption, error) {
	if err := st.Check(body); err != nil {
		return nil, err
	}
	if old := s.inForce.Load(); old != nil && old.Digest == st.Digest {
		return &adoption{signedStatement{st, bytes.Clone(signed)}, old.body, old.rules}, nil
	}
	r, err := rules.Decode(body)
	return &adoption{signedStatement{st, bytes.Clone(signed)}, bytes.Clone(body), &r}, err
}

// row converts the adoption to a catalog row. The body is compressed to fit into one Raft log
// entry.
func (a *adoption) row() (catalog.Adopted, error) {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(a.body)
	err = errors.Join(err, w.Close())
	return catalog.Adopted{Statement: a.signed, Body: packed.Bytes()}, err
}

// storedRules describes the adopted rules in the catalog. It is zero if there are none.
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

	stored.id, stored.signed = row.ID(), row.Statement
	if stored.Statement, err = rules.OpenTrusted(row.Statement); err != nil {
		return stored, fmt.Errorf("the adopted rules: %w", err)
	}
	if held := s.inForce.Load(); held != nil && !held.isOlder(stored.signedStatement) {
		return stored, nil
	}

	var body []byte
	r, err := gzip.NewReader(bytes.NewReader(row.Body))
	if err == nil {
		body, err = io.ReadAll(io.LimitReader(r, rules.MaxBody))
	}
	a, invalid := s.newAdoption(stored.Statement, row.Statement, body)
	if err := errors.Join(err, invalid); err != nil {
		return stored, fmt.Errorf("the adopted rules: %w", err)
	}

	// The only possible error is that even newer rules have just arrived, which is harmless.
	_ = s.enforceIfNewer(a, true)
	return stored, nil
}

// removals returns the versions that a site must remove. These include public versions that the
// centre's operator has disowned. If the operator had adopted one earlier, the site may have stored
// it as a private version.
func (a *adoption) removals() map[module.Version]artifact.Removal {
	all := map[module.Version]artifact.Removal{}
	add := func(m module.Version, at time.Time, reason string) {
		all[m] = artifact.Removal{Module: m, Time: at, By: byCentre, Reason: reason}
	}

	for _, d := range a.rules.Shadowed {
		if !d.Adopted {
			add(module.Version{Path: d.Module, Version: d.Version}, a.Issued,
				"it was published by a stranger, and is not the private module")
		}
	}
	for _, r := range a.rules.Removals {
		add(r.At(), r.Time, r.Reason)
	}
	return all
}

// nextPolicy returns the command that replaces the stored policy with the centre's. If no change is
// needed, ok is false. A site that gets its rules from bundles keeps its own policy as long as the
// centre has none.
func (s *Site) nextPolicy(a *adoption, stored artifact.Policy) (c catalog.PolicyCommand, ok bool, err error) {
	want := a.rules.Policy
	if want.Version == 0 {
		if stored.Version == 0 || !s.obeys() && !strings.HasPrefix(stored.By, byCentre) {
			return c, false, nil
		}
		want.Text = "rules: []\n"
	}
	if want.Text == stored.Text {
		return c, false, nil
	}

	c = catalog.PolicyCommand{Version: stored.Version + 1, Text: want.Text,
		By: fmt.Sprintf("%s (its policy %d)", byCentre, want.Version)}
	parsed, err := policy.ParseStored(want.Text)
	if err != nil {
		return c, true, fmt.Errorf("policy %d of the centre cannot be read; upgrade modmirror here: %w",
			want.Version, err)
	}
	c.Keys = parsed.Keys()
	return c, true, nil
}
