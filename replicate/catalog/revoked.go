package catalog

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"time"
)

// From revokedLevel on, the catalog keeps the hash of each revoked or rotated secret until that
// secret would have expired. Two catalogs with a common past can then be compared without a clock:
// a token that only one of them has was either revoked in the other, or never known there.
// The withdrawal of a pattern leaves such a hash too; see [Grant].

// losesRevocations reports whether a cluster at the given level can revoke a token without a trace.
// A new cluster cannot, because it has no tokens until its level rises.
func losesRevocations(level int) bool { return privateLevel <= level && level < revokedLevel }

// noteUpgrade records in which cluster the hashes began to be kept. A copy from before that time
// cannot learn of the revocations in between.
func (s nodeTable) noteUpgrade(from, to int) error {
	if to >= newClusterLevel && !losesRevocations(from) {
		return nil
	}

	config := s.bucket(bucketConfig)
	cluster := slices.Clone(config.Get(keyCluster))
	if from >= revokedLevel || to < revokedLevel || len(cluster) == 0 {
		return nil
	}
	return config.Put(keyUpgraded, cluster)
}

// markRevoked records that the secrets of the given tokens were revoked or rotated.
func (tx Tx) markRevoked(all ...Token) (err error) {
	if tx.Level() < revokedLevel {
		return nil
	}

	for _, t := range all {
		var expires int64
		if !t.Expires.IsZero() {
			expires = t.Expires.Unix()
		}
		key := slices.Clone(t.Hash[:])
		err = errors.Join(err, tx.bucket(bucketRevoked).Put(key, appendChecksum(key, appendInts(nil, expires))))
	}
	return err
}

// parseRevoked returns a token with only its hash and its expiry.
func parseRevoked(key, value []byte) (t Token, err error) {
	d := verifyChecksum(key, value)
	if expires := d.Int(); expires != 0 {
		t.Expires = time.Unix(expires, 0).UTC()
	}
	if copy(t.Hash[:], key) != len(t.Hash) {
		d.Fail("a hash of %d bytes", len(key))
	}

	if err := d.End(); err != nil {
		return Token{}, damaged(err, "revoked token %x", key)
	}
	return t, nil
}

// revoked returns the revoked tokens, sorted by hash.
func (tx Tx) revoked() (all []Token, err error) {
	err = tx.eachRow(bucketRevoked, func(key, value []byte) error {
		t, err := parseRevoked(key, value)
		all = append(all, t)
		return err
	})
	return all, err
}

// sweepRevoked forgets the revoked secrets that would have expired by the given time.
func (tx Tx) sweepRevoked(now time.Time) error {
	all, err := tx.revoked()
	if err != nil {
		return err
	}

	for _, t := range all {
		if t.Expired(now) {
			err = errors.Join(err, tx.bucket(bucketRevoked).Delete(t.Hash[:]))
		}
	}
	return err
}

// Revocations lists the revoked and rotated secrets.
type Revocations struct {
	Hashes   [][sha256.Size]byte
	AreKept  bool   // false if the cluster's feature level has tokens, but does not keep these hashes
	Upgraded string // the cluster, if any, that has run for some time without keeping them
}

// Revoked returns the revoked and rotated secrets.
func (c *Reader) Revoked(ctx context.Context) (Revocations, error) {
	return query(ctx, c, func(tx Tx) (Revocations, error) {
		r := Revocations{AreKept: !losesRevocations(tx.Level()), Upgraded: string(tx.get(bucketConfig, keyUpgraded))}
		all, err := tx.revoked()
		for _, t := range all {
			r.Hashes = append(r.Hashes, t.Hash)
		}
		return r, err
	})
}

// IsRevoked reports whether the secret with the given hash was revoked or rotated.
func (c *Reader) IsRevoked(ctx context.Context, hash [sha256.Size]byte) (bool, error) {
	return query(ctx, c, func(tx Tx) (bool, error) { return tx.get(bucketRevoked, hash[:]) != nil, nil })
}
