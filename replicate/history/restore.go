package history

import (
	"maps"
	"slices"
)

// A node compares itself with one bucket, but a restore may find many catalogs: the replaced data,
// later generations, the bucket and other nodes. This file combines their results.

// Found is a catalog that a restore has found, beside the backup that it restores.
type Found struct {
	// Ours is the backup, and Theirs the catalog. Both have the tokens that had not expired at the
	// catalog's last change, because a clock that is ahead would let a revoked one pass as expired.
	Ours, Theirs State

	Continues  bool // it is the restored state, or a later one of the same history
	Precedes   bool // it is an earlier state of the same history
	IsComplete bool // it continues, and all its tokens and rules are readable
}

// Restore follows the tokens and the key of a backup through the catalogs that a restore finds.
//
// A token or a key is withdrawn because it may have leaked. So no restore brings one back that any
// later data has withdrawn, even if the operator goes back on purpose.
type Restore struct {
	backup  State
	key     *Key             // the latest so far
	revoked map[string]Token // the tokens of the backup that have ended, by hash
	later   []State          // the catalogs whose tokens the restore gives up
}

// NewRestore returns the Restore of a backup, whose state has no expired tokens.
func NewRestore(backup State) *Restore {
	return &Restore{backup: backup, key: backup.Key, revoked: map[string]Token{}}
}

// Withdraw takes the revocations and the key of a catalog of the same mirror, which must not precede
// the backup. It reports whether that has ended further tokens, and whether the catalog has the latest
// key so far.
func (r *Restore) Withdraw(f Found) (endsTokens, hasKey bool) {
	ours, theirs := f.Ours, f.Theirs
	ours.Key = r.key
	if f.IsComplete {
		theirs = theirs.afterHaving(slices.Collect(maps.Keys(r.backup.Tokens)))
	}
	if f.Continues && theirs.Key != nil && r.backup.Key != nil {
		theirs.Key = theirs.Key.retiring(r.backup.Key.Verifier)
	}
	lacks := Lacks(ours, theirs)

	known := len(r.revoked)
	for _, t := range lacks.Rules.Tokens {
		r.revoked[t.Hash] = t
	}

	// A later catalog may have a key that any of the earlier ones has retired.
	if lacks.SigningKey {
		r.key = theirs.Key.retiring(ours.Key.Retired...)
	} else if ours.Key != nil && theirs.Key != nil {
		r.key = ours.Key.retiring(theirs.Key.Retired...)
	}
	return len(r.revoked) > known, lacks.SigningKey
}

// Withdrawn returns the revocations and the key that the restored cluster must get.
func (r *Restore) Withdrawn() (c Changes) {
	c.revoke(slices.Collect(maps.Values(r.revoked)))
	if r.key != nil && r.key.Verifier != r.backup.Key.Verifier {
		c.SigningKey, c.Rules.Key = true, &KeyChange{Old: *r.backup.Key, New: *r.key}
	}
	return c
}

// GiveUp notes a catalog whose later tokens and permissions the restored cluster will lack.
func (r *Restore) GiveUp(theirs State) { r.later = append(r.later, theirs) }

// LostToken is a CI token that later data accepts, and that the restored cluster refuses.
type LostToken struct {
	Token
	NameIsTaken bool // the restored cluster has an earlier secret under its name
}

// Lost returns the tokens that only the catalogs of [Restore.GiveUp] have, in the order of these. It
// also returns the restored tokens that lack permissions, each with all that it should have. A token
// or a permission is not lost if any of the catalogs has withdrawn it.
func (r *Restore) Lost() (tokens []LostToken, widened []Token) {
	restored := r.result()
	isTaken := map[string]bool{}
	for _, t := range restored.Tokens {
		isTaken[t.ID] = true
	}

	byHash := map[string]Token{}
	for _, theirs := range r.later {
		lacks := Lacks(restored, theirs)
		for _, t := range lacks.Grants.Tokens {
			tokens = append(tokens, LostToken{Token: t, NameIsTaken: isTaken[t.ID]})
		}
		for _, t := range lacks.Grants.Widened {
			restored.Tokens[t.Hash], byHash[t.Hash] = t, t
		}
	}
	return tokens, slices.SortedFunc(maps.Values(byHash), compareNames)
}

// result returns the tokens of the restored cluster, with all revocations that are known.
func (r *Restore) result() State {
	s := State{Tokens: map[string]Token{}, Revoked: map[string]bool{}}
	maps.Copy(s.Tokens, r.backup.Tokens)
	for hash := range r.revoked {
		delete(s.Tokens, hash)
	}

	maps.Copy(s.Revoked, r.backup.Revoked)
	for _, theirs := range r.later {
		maps.Copy(s.Revoked, theirs.Revoked)
	}
	return s
}
