package tokens

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// The catalog records the revocation of a person as "all tokens and sessions", even if it finds none.
// After a typing error, that entry would be a false all-clear. So a name without tokens gets a
// cancellation instead: an audit entry that says so, and only fails the sign-ins in progress.

// RevokePerson revokes all of a person's tokens and sessions, and invalidates any sign-in in
// progress. It returns the person's tokens as they were before the revocation.
func (s *Tokens) RevokePerson(ctx context.Context, person, by string) ([]catalog.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	owner := catalog.OwnerOf(person)
	all, err := s.revokeIfAny(ctx, owner, by)
	if err != nil {
		return nil, err
	}
	if len(all) > 0 {
		return all, nil
	}

	if !catalog.IsHolder(owner) {
		return nil, artifact.Rejected("%.100q cannot be the name of a person", person)
	}
	entry := catalog.Audit{Actor: by, Action: catalog.ActionSignInCancel, Reason: cancellationOf(owner)}
	if err := s.config.Audit(ctx, entry); err != nil {
		return nil, explain(err, notRevoked)
	}

	// A sign-in that was committed just before the cancellation may not have seen it.
	return s.revokeIfAny(ctx, owner, by)
}

// revokeIfAny revokes and returns the tokens of owner. It commits nothing if there are none.
func (s *Tokens) revokeIfAny(ctx context.Context, owner, by string) ([]catalog.Token, error) {
	// Another node may just have made the person's first session.
	if err := s.config.Sync(ctx); err != nil {
		return nil, explain(err, notRevoked)
	}
	all, err := s.config.Catalog.OwnedTokens(ctx, owner)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, nil
	}
	return all, s.revoke(ctx, owner, everyToken, by)
}

// cancellationOf returns the reason in the audit entry that cancels the sign-ins of owner.
func cancellationOf(owner string) string {
	return "nothing was revoked, because " + owner + " had no tokens or sessions"
}

// endIfCancelled revokes a new session and returns an error, if its sign-in has been cancelled since it
// began.
func (s *Tokens) endIfCancelled(ctx context.Context, session catalog.Token, began time.Time) error {
	filter := catalog.AuditFilter{Action: catalog.ActionSignInCancel, Since: began, Text: cancellationOf(session.Owner)}
	entry, err := s.config.Catalog.LastAudit(ctx, filter)
	if err != nil {
		return err
	}
	if entry.Number == 0 {
		return nil
	}

	refusal := artifact.Rejected("an admin has cancelled this sign-in of %s; sign in again", session.Owner)
	return errors.Join(refusal, s.revoke(ctx, session.Owner, session.ID(), entry.Actor))
}
