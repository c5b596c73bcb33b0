package catalog

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/codec"
)

// EditCommand replaces the patterns of a CI token. Its logins, sessions and former secrets get the
// same ones.
type EditCommand struct {
	Name          string
	Read, Publish []string
	// KeepsRead and KeepsPublish leave a list as it is, so that the command undoes no concurrent edit.
	KeepsRead, KeepsPublish bool

	At time.Time // according to the proposer's clock
	By string
}

func (EditCommand) kind() byte { return kindEdit }

func (c EditCommand) apply(tx Tx) (Result, error) { return ownedTokens{tx}.applyEdit(c) }

func (c EditCommand) encode(b []byte) ([]byte, error) {
	if !isEncodable(c.At) {
		return nil, fmt.Errorf("edit of the token %q: time out of range", c.Name)
	}

	b = codec.AppendString(b, c.Name)
	b = appendStrings(appendStrings(b, c.Read), c.Publish)
	b = appendFlag(appendFlag(b, c.KeepsRead), c.KeepsPublish)
	return codec.AppendString(appendInts(b, c.At.UnixNano()), c.By), nil
}

func decodeEdit(d *codec.Decoder) EditCommand {
	return EditCommand{
		Name:         d.Text(),
		Read:         decodeStrings(d, maxTokenRead, "patterns"),
		Publish:      decodeStrings(d, maxTokenRead, "patterns"),
		KeepsRead:    d.Flag(),
		KeepsPublish: d.Flag(),
		At:           time.Unix(0, d.Int()).UTC(),
		By:           d.Text(),
	}
}

// Edited returns t with the patterns that c gives it.
func (c EditCommand) Edited(t Token) Token {
	if !c.KeepsRead {
		t.Read = c.Read
	}
	if !c.KeepsPublish {
		t.Publish = c.Publish
	}
	return t
}

func (s ownedTokens) applyEdit(c EditCommand) (Result, error) {
	old, ok, err := tokens(s).token(TokenID(c.Name))
	if err != nil {
		return Result{}, err
	}
	if !ok {
		return rejected("there is no token %.100q; see modmirror token list", c.Name), nil
	}

	t := c.Edited(old)
	if err := t.Check(); err != nil {
		return Result{Err: err}, nil
	}
	if slices.Equal(t.Read, old.Read) && slices.Equal(t.Publish, old.Publish) {
		return Result{}, nil
	}

	after := t.Name + " " + t.auditedRights()
	reason := after + "; before: " + old.auditedRights()
	reason = strings.ToValidUTF8(reason[:min(len(reason), MaxAuditReason)], "")
	a := Audit{Time: c.At, Actor: c.By, Action: ActionTokenEdit, Reason: reason}
	if err := a.Check(); err != nil {
		return Result{Err: err}, nil
	}

	// A retry that arrives late must not undo a later edit.
	audits, err := s.tx.auditsAt(c.At)
	isRetried := func(b Audit) bool { return b.Action == a.Action && strings.HasPrefix(b.Reason, after) }
	if err != nil || slices.ContainsFunc(audits, isRetried) {
		return Result{}, err
	}

	owned, err := s.byOwner(old.Holder())
	for _, o := range append(owned, old) {
		err = errors.Join(err, s.setPatterns(o, t.Read, t.Publish))
	}
	if err != nil {
		return Result{}, err
	}
	return s.audit(a)
}

// setPatterns stores t with other patterns, and records each one that it loses; see [Grant].
func (s ownedTokens) setPatterns(t Token, read, publish []string) (err error) {
	isRevoked := func(hash [sha256.Size]byte) bool { return s.tx.get(bucketRevoked, hash[:]) != nil }
	kept := Grants(read, publish)
	for _, g := range Grants(t.Read, t.Publish) {
		if !slices.Contains(kept, g) {
			err = errors.Join(err, s.tx.markRevoked(Token{Hash: g.NextWithdrawal(t.Hash, isRevoked), Expires: t.Expires}))
		}
	}

	t.Read, t.Publish = read, publish
	return errors.Join(err, tokens(s).put(t))
}

// Grant is one pattern that a token may read or publish.
//
// If two copies of a catalog differ in a token's patterns, one may have withdrawn a pattern, or the
// other may have added it. Only the first is a restriction. So each withdrawal leaves a hash among
// those of the revoked secrets (revoked.go), and the copies can be compared without a clock.
type Grant struct {
	Pattern   string
	Publishes bool
}

// Grants returns the grants of a token with the given patterns.
func Grants(read, publish []string) (all []Grant) {
	for _, p := range read {
		all = append(all, Grant{Pattern: p})
	}
	for _, p := range publish {
		all = append(all, Grant{Pattern: p, Publishes: true})
	}
	return all
}

// NextWithdrawal returns the hash that a catalog records when it next withdraws g from a secret.
// isRevoked reports whether that catalog has a hash. The withdrawals are numbered, because a pattern
// can be granted again.
func (g Grant) NextWithdrawal(secretHash [sha256.Size]byte, isRevoked func([sha256.Size]byte) bool) [sha256.Size]byte {
	prefix := append([]byte("modmirror withdrawal\x00"), secretHash[:]...)
	prefix = appendFlag(codec.AppendString(prefix, g.Pattern), g.Publishes)

	for n := int64(0); ; n++ {
		if hash := sha256.Sum256(appendInts(prefix, n)); !isRevoked(hash) {
			return hash
		}
	}
}
