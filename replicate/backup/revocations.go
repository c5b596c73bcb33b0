package backup

import (
	"cmp"
	"context"
	"errors"

	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// revocationFinder collects the revocations and the latest signing key of later data, as far as
// [history.Restore] takes them.
type revocationFinder struct {
	rules *history.Restore

	secrets []catalog.Token // all revoked secrets, also of tokens that the restored catalog never had
	signer  string          // the secret of the latest key
	sources []string        // the later data that has changed tokens or key
}

// add takes as much as is readable from d, which belongs to the same mirror.
func (f *revocationFinder) add(ctx context.Context, d laterData, rel history.Found) error {
	secrets, secretsErr := d.RevokedTokens(ctx)
	f.secrets = append(f.secrets, secrets...)

	// A state has no secret, and does not say whether its key is damaged.
	key, _, signerErr := d.Sites().SigningKey(ctx)
	_, keyErr := history.ReadKey(ctx, d.Reader)

	endsTokens, hasKey := f.rules.Withdraw(rel)
	if hasKey {
		f.signer = key.Signer
	}

	if endsTokens || hasKey {
		name := d.name
		if d.origin == replacedData {
			name = oldDataName
		}
		f.sources = append(f.sources, name)
	}
	return errors.Join(secretsErr, cmp.Or(signerErr, keyErr))
}

// keep adds the revocations and the key to the plan and the report.
func (f *revocationFinder) keep(p *plan, report *RestoreReport) {
	p.revoked = f.secrets
	if len(f.sources) == 0 {
		return
	}

	withdrawn := f.rules.Withdrawn()
	report.Repeated = cmp.Or(report.Repeated, &Repeated{})
	rep := report.Repeated
	rep.sources, rep.Revoked, rep.SigningKey = f.sources, withdrawn.Revoked, withdrawn.SigningKey
	rep.Rules.Tokens = withdrawn.Rules.Tokens

	const noPolicy = 0
	p.commands = append(p.commands, withdrawn.Rules.Commands(oldDataActor, p.now, noPolicy)...)
	if change := withdrawn.Rules.Key; change != nil {
		p.commands = append(p.commands, change.Commands(f.signer, oldDataActor, p.now)...)
	}
}
