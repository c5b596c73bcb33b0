package catalog

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
)

type (
	// IssueCommand adds a personal token or a session. It is no row of the audit and no change of
	// the rules, unless it takes rights from older tokens.
	//
	// Without From, it is a sign-in at the provider. The owner's older tokens then lose the rights
	// that Token lacks. With From, Token gets the owner and the read rights of that token, and is
	// an admin only if both are.
	IssueCommand struct {
		Token    Token
		From     string            // the id of the requesting token
		FromHash [sha256.Size]byte // its hash, because a CI token keeps its id with a new secret
		Began    time.Time         // start of a sign-in, which fails if the owner was revoked since
	}

	// RevokeOwnedCommand removes a token and all that were made with it.
	RevokeOwnedCommand struct {
		Owner string
		ID    string    // "": all tokens of the owner, and sign-ins that have begun
		At    time.Time // by the proposer's clock
		By    string
	}

	// RotateCommand gives a CI token a new secret and expiry.
	RotateCommand struct {
		Token   Token // its rights are ignored
		Overlap int64 // seconds for which the former secret stays valid
	}

	// SweepCommand removes tokens that have expired; see [Reader.SweepIsDue].
	SweepCommand struct {
		At int64 // seconds since 1970, by the proposer's clock
	}
)

// Actions in the audit.
const (
	revokedOwn = "token revoke own"
	shrunk     = "token shrink"
	rotated    = "token rotate"
)

func (RevokeOwnedCommand) kind() byte { return kindRevokeOwned }
func (RotateCommand) kind() byte      { return kindRotate }
func (SweepCommand) kind() byte       { return kindSweep }

func (c IssueCommand) encode(b []byte) ([]byte, error) {
	if !isEncodable(c.Began) {
		return nil, errors.New("beginning of a sign-in out of range")
	}
	c.Token.Edge = false // this kind is older than that role
	b, err := appendOwned(b, c.Token)
	b = appendInts(append(AppendString(b, c.From), c.FromHash[:]...), c.Began.UnixNano())
	return appendClaims(b, c.Token), err
}

func decodeIssue(d *Decoder) IssueCommand {
	return IssueCommand{Token: decodeOwned(d), From: d.Text(), FromHash: d.hash(), Began: time.Unix(0, d.Int()).UTC()}
}

func (c RevokeOwnedCommand) encode(b []byte) ([]byte, error) {
	return RevokeCommand{ID: c.ID, At: c.At, By: c.By}.encode(AppendString(b, c.Owner))
}

func decodeRevokeOwned(d *Decoder) RevokeOwnedCommand {
	owner, c := d.Text(), decodeRevoke(d)
	return RevokeOwnedCommand{Owner: owner, ID: c.ID, At: c.At, By: c.By}
}

func (c RotateCommand) encode(b []byte) ([]byte, error) {
	c.Token.Edge = false // this kind is older than that role, which Apply takes from the row
	if c.Overlap < 0 || c.Overlap >= 1<<32 {
		return nil, errors.New("overlap out of range")
	}
	return appendToken(appendInts(b, c.Overlap), c.Token)
}

func decodeRotate(d *Decoder) RotateCommand {
	return RotateCommand{Overlap: d.Int(), Token: decodeToken(d)}
}

func (c SweepCommand) encode(b []byte) ([]byte, error) {
	if c.At < 0 || c.At >= 1<<40 {
		return nil, errors.New("time of a sweep out of range")
	}
	return appendInts(b, c.At), nil
}

func (s owned) apply(c Command) (Result, error) {
	if s.tx.Level() < peopleLevel {
		return refused("personal tokens, sessions and rotation need feature level %d", peopleLevel), nil
	}

	switch c := c.(type) {
	case IssueCommand:
		return s.applyIssue(c)
	case RevokeOwnedCommand:
		return s.applyRevoke(c)
	case RotateCommand:
		return s.applyRotate(c)
	}
	return Result{}, s.sweep(time.Unix(c.(SweepCommand).At, 0))
}

func denied(format string, args ...any) Result {
	return Result{Err: fmt.Errorf(format+": %w", append(args, artifact.ErrPolicy)...)}
}

func (s owned) applyIssue(c IssueCommand) (res Result, err error) {
	if c.Token.Claims != "" && s.tx.Level() < claimsLevel {
		return refused("the claims of a sign-in need feature level %d", claimsLevel), nil
	}

	t := c.Token
	t.Used, t.Parent = time.Time{}, ""
	if c.From != "" {
		var ok bool
		if t, ok, err = s.derive(t, c); err != nil || !ok {
			return denied("the token or session that asks was revoked, or has expired; sign in again"), err
		}
	} else if !c.Began.After(s.revokedAt(t.Owner)) {
		return denied("the tokens of %.200s were revoked during this sign-in; sign in again", t.Owner), nil
	}
	if err := t.checkOwned(); err != nil {
		return Result{Err: err}, nil
	}

	old, exists, err := tokens(s).anyToken(t.ID())
	switch {
	case err != nil:
		return Result{}, err
	case exists && old.Hash == t.Hash && old.Owner == t.Owner && old.Kind == t.Kind: // the command was repeated
		return Result{}, nil
	case exists || t.Kind == Rotated:
		return denied("this secret cannot be used; begin again with a new one"), nil
	}
	if res, err = s.makeRoom(t); err != nil || res.Err != nil {
		return res, err
	}
	if c.From == "" {
		if err := s.renewClaims(t); err != nil {
			return Result{}, err
		}
		if res, err = s.shrink(t); err != nil {
			return res, err
		}
	}
	return res, s.put(t)
}

// derive gives t the owner, rights and parent that follow from the requesting token. ok is false if
// that token is not valid, or belongs to an edge.
//
// A session passes on its own parent. So a personal token outlives the
// session that approved it, but not a token that was pasted to sign in.
func (s owned) derive(t Token, c IssueCommand) (_ Token, ok bool, err error) {
	from, ok, err := tokens(s).anyToken(c.From)
	if err != nil || !ok || from.Hash != c.FromHash || from.Expired(t.Created) || from.Edge {
		return t, false, err
	}
	t.Owner, t.Read, t.Admin = from.Holder(), from.Read, t.Admin && from.Admin
	t.Claims = from.Claims

	parent := from
	if from.Kind == Session && from.Parent != "" {
		if parent, ok, err = tokens(s).anyToken(from.Parent); err != nil || !ok {
			return t, false, err
		}
	} else if from.Kind == Session && t.Kind == Personal {
		return t, true, nil
	} else if from.Kind == Session { // a session must not prolong itself
		return t, false, nil
	}

	t.Parent, t.Expires = parent.ID(), earlier(t.Expires, parent.Expires)
	return t, true, nil
}

// earlier returns the earlier one of two expiries. Only limit may be zero, for never.
func earlier(expires, limit time.Time) time.Time {
	if !limit.IsZero() && limit.Before(expires) {
		return limit
	}
	return expires
}

// makeRoom keeps the number of tokens of t's owner and kind within its bound.
func (s owned) makeRoom(t Token) (Result, error) {
	all, err := s.of(t.Owner)
	if err != nil {
		return Result{}, err
	}
	all = slices.DeleteFunc(all, func(o Token) bool { return o.Kind != t.Kind })
	if t.Kind == Session && len(all) < MaxSessions || t.Kind != Session && len(all) < MaxPersonal {
		return Result{}, nil
	}

	if i := slices.IndexFunc(all, func(o Token) bool { return o.Expired(t.Created) }); i >= 0 {
		return Result{}, s.delete(all[i])
	}
	if t.Kind == Session {
		return Result{}, s.delete(all[0])
	}
	return denied("%s has %d %s tokens already; revoke one first", t.Owner, len(all), t.Kind), nil
}

// shrink removes from the owner's older tokens all rights that the new sign-in lacks.
func (s owned) shrink(signIn Token) (Result, error) {
	all, err := s.of(signIn.Owner)
	if err != nil {
		return Result{}, err
	}

	n := 0
	for _, t := range all {
		read, admin := commonPatterns(t.Read, signIn.Read), t.Admin && signIn.Admin
		if admin == t.Admin && slices.Equal(read, t.Read) {
			continue
		}
		n, t.Read, t.Admin = n+1, read, admin
		if err := s.put(t); err != nil {
			return Result{}, err
		}
	}
	if n == 0 {
		return Result{}, nil
	}

	reason := fmt.Sprintf("signed in with fewer rights; older tokens and sessions that lost them: %d", n)
	return s.audit(Audit{Time: signIn.Created, Actor: signIn.Owner, Action: shrunk, Reason: reason})
}

// commonPatterns returns patterns that match only paths that both lists match. It compares texts
// and interprets no wildcard but a sole "*", because all releases must get the same result.
func commonPatterns(old, now []string) []string {
	inOld, inNow := coveredBy(old), coveredBy(now)
	common := slices.DeleteFunc(slices.Clone(old), func(p string) bool { return !inNow(p) })
	inCommon, size := coveredBy(common), len(strings.Join(common, ","))
	for _, p := range now {
		if inOld(p) && !inCommon(p) && size+1+len(p) <= MaxOwnedRead {
			common, size = append(common, p), size+1+len(p)
		}
	}
	return common
}

// coveredBy returns a function that reports whether patterns has a pattern or a prefix of it.
func coveredBy(patterns []string) func(string) bool {
	has := map[string]bool{}
	for _, p := range patterns {
		has[p] = true
	}

	return func(p string) bool {
		for i := range len(p) {
			if p[i] == '/' && has[p[:i]] {
				return true
			}
		}
		return has[p] || has["*"]
	}
}

// audit records that tokens have lost rights. The row makes that a rule, which other nodes must have.
func (s owned) audit(a Audit) (Result, error) {
	res, err := s.tx.applyAudit(a)
	res.Tokens = true
	return res, err
}

func (s owned) applyRevoke(c RevokeOwnedCommand) (Result, error) {
	a := Audit{Time: c.At, Actor: c.By, Action: revoked, Reason: c.Owner + ": all tokens and sessions"}
	if c.ID != "" {
		a.Reason = c.Owner + ": " + c.ID
	}
	if c.By == c.Owner {
		a.Action = revokedOwn
	}
	if err := a.Check(); err != nil || !IsHolder(c.Owner) {
		return denied("invalid revocation of %.200q by %.200q", a.Reason, c.By), nil
	}

	audits, err := s.tx.audits()
	same := func(b Audit) bool { return b.Time.Equal(a.Time) && b.Reason == a.Reason }
	if err != nil || slices.ContainsFunc(audits, same) {
		return Result{}, err // the command was repeated
	}

	all, err := s.of(c.Owner)
	if err != nil {
		return Result{}, err
	}
	if c.ID == "" {
		err = s.tx.bucket(bucketOwners).Put(ownerKey(c.Owner, ""), bigEndian(c.At.UnixNano()))
	} else if all = withDescendants(all, c.ID); len(all) == 0 {
		return Result{Err: fmt.Errorf("token %.100q: %w", c.ID, fs.ErrNotExist)}, nil
	}
	if err := errors.Join(err, s.delete(all...)); err != nil {
		return Result{}, err
	}

	return s.audit(a)
}

// withDescendants returns the token in all that has an id, and those that were made with it.
func withDescendants(all []Token, id string) (found []Token) {
	if i := slices.IndexFunc(all, func(t Token) bool { return t.ID() == id }); i >= 0 {
		found = append(found, all[i])
	}
	for i := 0; i < len(found); i++ {
		parent := found[i].ID()
		for _, t := range all {
			if t.Parent == parent && t.ID() != id {
				found = append(found, t)
			}
		}
	}
	return found
}

// applyRotate keeps the former secret as a token of kind Rotated. All tokens that were made with
// former secrets end with the overlap.
func (s owned) applyRotate(c RotateCommand) (Result, error) {
	t := c.Token
	old, ok, err := tokens(s).token(t.ID())
	switch {
	case err != nil:
		return Result{}, err
	case !ok:
		return denied("there is no token %.100q; see modmirror token list", t.Name), nil
	case old.Hash == t.Hash: // the command was repeated
		return Result{}, nil
	}
	t.Read, t.Admin, t.Edge, t.Used = old.Read, old.Admin, old.Edge, time.Time{}
	if err := t.Check(); err != nil {
		return Result{Err: err}, nil
	}
	former := Token{Kind: Rotated, Owner: old.Holder(), Hash: old.Hash, Read: old.Read, Admin: old.Admin, Edge: old.Edge,
		Created: old.Created, Expires: earlier(time.Unix(t.Created.Unix()+c.Overlap, 0).UTC(), old.Expires)}
	if former.Expired(t.Created) {
		err = s.deleteAll(former.Owner)
	} else if res, err := s.keepFormer(former, t); err != nil || res.Err != nil {
		return res, err
	}
	if err := errors.Join(err, tokens(s).put(t)); err != nil {
		return Result{}, err
	}

	reason := fmt.Sprintf("%s %s; the former secret %s", t.Name, t.expiry(), former.expiry())
	return s.audit(Audit{Time: t.Created, Actor: t.By, Action: rotated, Reason: reason})
}

// keepFormer adds the former secret of the CI token t, as the parent of the tokens that it made.
func (s owned) keepFormer(former, t Token) (Result, error) {
	if _, exists, err := tokens(s).anyToken(former.ID()); err != nil || exists {
		return denied("the former secret cannot be kept; rotate without an overlap"), err
	}
	if res, err := s.makeRoom(Token{Kind: Rotated, Owner: former.Owner, Created: t.Created}); err != nil || res.Err != nil {
		return res, err
	}

	all, err := s.of(former.Owner)
	for _, o := range all {
		if o.Expires = earlier(o.Expires, former.Expires); o.Parent == t.ID() {
			o.Parent = former.ID()
		}
		err = errors.Join(err, s.put(o))
	}
	return Result{}, errors.Join(err, s.put(former))
}

// sweepAfter is how long an expired token stays, so that its user is told that it has expired. The
// revocation of an owner stays as long. An expired session goes at once.
const sweepAfter = 7 * 24 * time.Hour

// sweepable returns the tokens that a sweep removes, and the keys of old revocations.
func (s owned) sweepable(now time.Time) (expired []Token, revocations [][]byte, err error) {
	long := now.Add(-sweepAfter)
	err = tokens(s).each(true, func(t Token) {
		if t.Expired(long) || t.Kind == Session && t.Expired(now) {
			expired = append(expired, t)
		}
	})

	for key, v := range withPrefix(s.tx.bucket(bucketOwners), nil) {
		if len(v) == 8 && time.Unix(0, fromBigEndian(v)).Before(long) {
			revocations = append(revocations, slices.Clone(key))
		}
	}
	return expired, revocations, err
}

func (s owned) sweep(now time.Time) error {
	expired, revocations, err := s.sweepable(now)
	for _, t := range expired {
		if t.Kind == CI {
			err = errors.Join(err, s.tx.bucket(bucketTokens).Delete([]byte(t.ID())))
		} else {
			err = errors.Join(err, s.delete(t))
		}
	}

	for _, key := range revocations {
		err = errors.Join(err, s.tx.bucket(bucketOwners).Delete(key))
	}
	return err
}
