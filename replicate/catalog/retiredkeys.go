package catalog

import (
	"context"
	"errors"
	"time"
)

// A [SigningKeyCommand] leaves no lasting trace of the key that it replaces. So a second command
// retires that key, and two copies of a catalog can tell without a clock which key is the later one.

// RetireKeyCommand returns the command which records that a signing key has been replaced.
func RetireKeyCommand(verifier string, at time.Time, by string) FactsCommand {
	return FactsCommand{
		Audit: Audit{Time: at.UTC(), Actor: by, Action: ActionSigningKeyRetire, Reason: verifier},
		Facts: Facts{Addresses: []string{verifier}},
	}
}

// RetiredKeys returns the verifiers of the retired signing keys. Releases up to 0.13.0 retired none.
func (r Sites) RetiredKeys(ctx context.Context) ([]string, error) {
	facts, err := r.reader.Facts(ctx, ActionSigningKeyRetire)
	return facts.Addresses, err
}

// SigningKeyTime returns when the signing key was made. If that audit entry has expired, it returns
// the time of the oldest entry, which is later.
func (r Sites) SigningKeyTime(ctx context.Context) (time.Time, error) {
	replaced, replacedErr := r.reader.LastAudit(ctx, AuditFilter{Action: ActionSigningKeyReplace})
	made, madeErr := r.reader.LastAudit(ctx, AuditFilter{Action: ActionSigningKeyMake})
	if err := errors.Join(replacedErr, madeErr); err != nil {
		return time.Time{}, err
	}

	switch {
	case replaced.Number > 0:
		return replaced.Time, nil
	case made.Number > 0:
		return made.Time, nil
	}
	oldest, err := r.reader.LastAudit(ctx, AuditFilter{Forward: true})
	return oldest.Time, err
}
