package backup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// A token or a signing key is withdrawn because it may have leaked. So no restore brings one back
// that any later data has withdrawn, even if the operator goes back on purpose.

// revocationFinder collects the revocations and the newest signing key of later data.
type revocationFinder struct {
	restored *checkedCatalog
	now      time.Time

	tokens  map[string]history.Token // the revoked tokens of the restored catalog, by hash
	secrets []catalog.Token          // all revoked secrets, also of tokens that it never had
	sources []string                 // the later data that has changed tokens or key

	restoredKey, key signingKey
	replacedKeys     map[string]bool // by verifier
}

// signingKey is the key for sites that a catalog has.
type signingKey struct {
	catalog.SigningKey
	since time.Time // when the catalog got it, or a later time if that audit entry has expired
}

func newRevocationFinder(ctx context.Context, c *checkedCatalog, now time.Time) (f *revocationFinder, err error) {
	f = &revocationFinder{restored: c, now: now, tokens: map[string]history.Token{}, replacedKeys: map[string]bool{}}
	f.restoredKey, err = f.readKey(ctx, c.Reader)
	f.key = f.restoredKey
	return f, err
}

// compare adds the revocations of d, which belongs to the same mirror. It takes as much as is readable.
func (f *revocationFinder) compare(ctx context.Context, d laterData, rel relation) error {
	knownTokens, knownKey := len(f.tokens), f.key
	secrets, secretsErr := d.RevokedTokens(ctx)
	f.secrets = append(f.secrets, secrets...)
	err := errors.Join(secretsErr, f.compareTokens(ctx, rel), f.compareKey(ctx, d, rel))

	if len(f.tokens) > knownTokens || f.key != knownKey {
		name := d.name
		if d.origin == replacedData {
			name = oldDataName
		}
		f.sources = append(f.sources, name)
	}
	return err
}

func (f *revocationFinder) compareTokens(ctx context.Context, rel relation) error {
	theirs := rel.theirs
	theirs.Revoked = maps.Clone(theirs.Revoked)

	// A token can also end without a revocation, as when its owner has too many.
	err := f.restored.EachToken(ctx, func(t catalog.Token) {
		hash := history.HashText(t.Hash)
		if _, isValid := theirs.Tokens[hash]; !isValid && rel.isComplete && !t.Expired(f.now) {
			theirs.Revoked[hash] = true
		}
	})

	for _, t := range history.Lacks(rel.ours, theirs).Rules.Tokens {
		f.tokens[t.Hash] = t
	}
	return err
}

// compareKey takes the key of d if that is the newer one. Only keys of separate histories are
// ordered by the clock.
func (f *revocationFinder) compareKey(ctx context.Context, d laterData, rel relation) error {
	theirs, err := f.readKey(ctx, d.Reader)
	if theirs.Verifier == "" || theirs.Verifier == f.key.Verifier {
		return err
	}
	if rel.continues && theirs.Verifier != f.restoredKey.Verifier {
		f.replacedKeys[f.restoredKey.Verifier] = true
	}

	isOursGone := f.key.Verifier == "" || f.replacedKeys[f.key.Verifier]
	if !f.replacedKeys[theirs.Verifier] && (isOursGone || theirs.since.After(f.key.since)) {
		f.key = theirs
	}
	return err
}

// readKey returns the key of a catalog, and notes those that it has replaced. If only the audit log
// is damaged, it returns both the key and an error.
func (f *revocationFinder) readKey(ctx context.Context, c *catalog.Reader) (signingKey, error) {
	key, _, err := c.Sites().SigningKey(ctx)
	if err != nil {
		return signingKey{}, err
	}

	changes, err := c.SearchAudits(ctx, catalog.AuditFilter{Action: "signing-key"})
	for _, change := range changes {
		if verifier := change.Reason; verifier != key.Verifier {
			f.replacedKeys[verifier] = true
		}
	}
	if len(changes) == 0 && err == nil {
		changes, err = c.SearchAudits(ctx, catalog.AuditFilter{Forward: true, Limit: 1})
	}

	found := signingKey{SigningKey: key}
	if len(changes) > 0 {
		found.since = changes[len(changes)-1].Time
	}
	return found, err
}

// keep adds the revocations and the key to the plan and the report.
func (f *revocationFinder) keep(p *plan, report *RestoreReport) {
	p.revoked = f.secrets
	if len(f.sources) == 0 {
		return
	}

	report.Repeated = cmp.Or(report.Repeated, &Repeated{})
	rep := report.Repeated
	rep.sources = f.sources
	for _, hash := range slices.Sorted(maps.Keys(f.tokens)) {
		t := f.tokens[hash]
		rep.Rules.Tokens = append(rep.Rules.Tokens, t)
		rep.Revoked = append(rep.Revoked, cmp.Or(t.Name, t.Owner))
	}
	slices.Sort(rep.Revoked)

	const noPolicy = 0
	p.commands = append(p.commands, history.Restrictions{Tokens: rep.Rules.Tokens}.Commands(oldDataActor, f.now, noPolicy)...)

	if f.key != f.restoredKey {
		rep.SigningKey = true
		p.commands = append(p.commands, catalog.SigningKeyCommand{
			SigningKey: f.key.SigningKey, Replaces: f.restoredKey.Verifier, Time: f.now, By: oldDataActor,
		})
	}
}
