package catalog

import (
	"errors"
	"fmt"
	"time"
)

// applyRotate replaces a CI token's secret. For a grace period of c.Overlap seconds, the old secret
// remains valid as a token of kind Rotated. Tokens created with any earlier secret expire by the
// end of that period.
func (s ownedTokens) applyRotate(c RotateCommand) (Result, error) {
	t := c.Token
	old, ok, err := tokens(s).token(t.ID())
	switch {
	case err != nil:
		return Result{}, err
	case !ok:
		return rejected("there is no token %.100q; see modmirror token list", t.Name), nil
	case old.Hash == t.Hash:
		// The token already has the new secret, so this command is a retry.
		return Result{}, nil
	}

	t.Read = old.Read
	t.Publish = old.Publish
	t.Admin = old.Admin
	t.Edge = old.Edge
	t.Used = time.Time{}
	if err := t.Check(); err != nil {
		return Result{Err: err}, nil
	}

	former := Token{
		Kind:    Rotated,
		Owner:   old.Holder(),
		Hash:    old.Hash,
		Read:    old.Read,
		Publish: old.Publish,
		Admin:   old.Admin,
		Edge:    old.Edge,
		Created: old.Created,
		Expires: earlier(time.Unix(t.Created.Unix()+c.Overlap, 0).UTC(), old.Expires),
	}

	// A secret that has expired stays invalid. It is kept to report the jobs that still send it.
	keepsExpired := c.Overlap > 0 && s.tx.Level() >= expiredLevel
	// Without a grace period, the tokens that depend on earlier secrets are revoked at once.
	if former.Expired(t.Created) && !keepsExpired {
		err = s.deleteAll(former.Owner)
	} else if res, err := s.keepOldSecret(former, t); err != nil || res.Err != nil {
		return res, err
	}
	if err := errors.Join(err, tokens(s).put(t), s.tx.markRevoked(old)); err != nil {
		return Result{}, err
	}

	reason := fmt.Sprintf("%s %s; the former secret %s", t.Name, t.expiry(), former.expiry())
	return s.audit(Audit{Time: t.Created, Actor: t.By, Action: ActionTokenRotate, Reason: reason})
}

// keepOldSecret stores the previous secret of CI token t as a separate token, and makes it the
// parent of the tokens that were created with that secret.
func (s ownedTokens) keepOldSecret(former, t Token) (Result, error) {
	if _, exists, err := tokens(s).anyToken(former.ID()); err != nil || exists {
		return rejected("the former secret cannot be kept; rotate without an overlap"), err
	}
	res, err := s.enforceLimit(Token{Kind: Rotated, Owner: former.Owner, Created: t.Created})
	if err != nil || res.Err != nil {
		return res, err
	}

	all, err := s.byOwner(former.Owner)
	for _, o := range all {
		o.Expires = earlier(o.Expires, former.Expires)
		if o.Parent == t.ID() {
			o.Parent = former.ID()
		}
		err = errors.Join(err, s.put(o))
	}
	return Result{}, errors.Join(err, s.put(former))
}
