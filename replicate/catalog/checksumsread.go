package catalog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Record returns m's committed record, provided it comes from checksum database db. Otherwise the
// error matches [fs.ErrNotExist].
func (c *Reader) Record(ctx context.Context, db string, m module.Version) (artifact.Record, error) {
	manifest, err := c.Manifest(ctx, m)
	if err != nil {
		return artifact.Record{}, err
	}
	if manifest.Record.Database != db {
		return artifact.Record{}, fmt.Errorf("record of %s in %s: %w", m, db, fs.ErrNotExist)
	}
	return manifest.Record, nil
}

// TreeHead returns the signed note for the newest committed head of checksum database db that is
// smaller than the given size. Pass [math.MaxInt64] to get the latest head. If there is none, the
// error matches [fs.ErrNotExist]. The caller must not change the note.
func (c *Reader) TreeHead(ctx context.Context, db string, below int64) ([]byte, error) {
	if below != math.MaxInt64 {
		return c.readTreeHead(ctx, db, below)
	}

	if err := c.checkReadable(ctx); err != nil {
		return nil, err
	}
	epoch := c.writeEpoch.Load()
	if last := c.latestHead.Load(); last != nil && last.db == db && last.epoch == epoch {
		return last.note, nil
	}

	note, err := c.readTreeHead(ctx, db, below)
	if isWriting := epoch%2 == 1; err == nil && !isWriting {
		c.latestHead.Store(&latestHead{db: db, note: note, epoch: epoch})
	}
	return note, err
}

// latestHead is the newest tree head of a database, until the next write begins. It spares each
// lookup a transaction, which is a fifth of its cost. If the disk damages the head's row meanwhile,
// clients still get the verified note, and the first read after a write reports the damage.
type latestHead struct {
	db    string
	note  []byte
	epoch uint64 // the value of Reader.writeEpoch before the note was read
}

func (c *Reader) readTreeHead(ctx context.Context, db string, below int64) (note []byte, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		if err := tx.Accepts(c.accepted, db); err != nil {
			return err
		}
		k, v := tx.checksums().headRowBefore(db, below)
		if k == nil {
			return fmt.Errorf("tree head of %s below %d: %w", db, below, fs.ErrNotExist)
		}

		h, parseErr := parseHeadRow(k, v)
		if parseErr != nil || !c.verifiedHeads.has(k, v) {
			if _, err := parseAndCheckHead(db, k, v); err != nil {
				return err
			}
			if err := tx.checksums().checkSignature(db, h); err != nil {
				return err
			}
			c.verifiedHeads.add(k, v)
		}

		note = bytes.Clone(h.note)
		return nil
	})
	return note, err
}

// checkSignature verifies the signature of a stored tree head. Without this check, corruption on
// this node's disk would look to clients like misbehavior by the checksum database.
func (s checksums) checkSignature(db string, h headRow) error {
	verifier, err := s.verifier(db)
	if err != nil {
		return err
	}

	if verifier == nil {
		err = errors.New("the database is not trusted")
	} else {
		_, err = artifact.OpenTreeHead(verifier, h.note)
	}
	if err != nil {
		return damaged(err, "tree head of %s with %d records", db, h.N)
	}
	return nil
}

// DatabaseKey returns the verifier key of checksum database db. If the cluster does not trust db,
// the error matches [fs.ErrNotExist].
func (c *Reader) DatabaseKey(ctx context.Context, db string) (key string, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		key = tx.DatabaseKey(db)
		if key == "" {
			return fmt.Errorf("key of checksum database %q: %w", db, fs.ErrNotExist)
		}
		return tx.Accepts(c.accepted, db)
	})
	return key, err
}

// Fork returns a fork of checksum database db that no operator has acknowledged yet. Such a fork
// freezes the database: the catalog accepts no new records from it. If there is no such fork, the
// error matches [fs.ErrNotExist].
func (c *Reader) Fork(ctx context.Context, db string) (artifact.Fork, error) {
	return query(ctx, c, func(tx Tx) (artifact.Fork, error) {
		f, ok, err := tx.checksums().unackedFork(db)
		if err == nil && !ok {
			err = fmt.Errorf("fork of %s: %w", db, fs.ErrNotExist)
		}
		return f, err
	})
}

// Forks returns the acknowledged forks if acked is true. Otherwise it returns the unacknowledged
// ones, which keep their databases frozen.
func (c *Reader) Forks(ctx context.Context, acked bool) (all []artifact.Fork, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		return tx.bucket(bucketKeys).ForEach(func(db, _ []byte) error {
			return tx.checksums().eachFork(string(db), func(_ []byte, row forkRow) error {
				if row.acked == acked {
					all = append(all, row.Fork)
				}
				return nil
			})
		})
	})
	return all, err
}

// Proven returns nil if a committed tree head or the own log includes the manifest's record. An
// error matches [artifact.ErrVerification] if the proof is wrong or the database is not trusted,
// and [artifact.ErrUnavailable] if this node lacks the head. A private record that is not in the
// own log yet has no proof. Proven accepts it, unless the version is published with different sums.
func (c *Reader) Proven(ctx context.Context, manifest artifact.Manifest) error {
	r := manifest.Record
	return c.Read(ctx, func(tx Tx) error {
		if r.IsOwn() {
			return tx.ownDB().verifyRecord(manifest)
		}

		if verifier, refusalErr, err := tx.checksums().trustedVerifier(r.Database); verifier == nil {
			return cmp.Or(err, refusalErr)
		}
		if err := tx.Accepts(c.accepted, r.Database); err != nil {
			return err
		}

		head, ok, err := tx.checksums().head(r.Database, r.TreeSize)
		if err != nil {
			return err
		}
		if !ok {
			return fmt.Errorf("the head of %s with %d records is not committed here: %w",
				r.Database, r.TreeSize, artifact.ErrUnavailable)
		}
		return r.Check(head.Hash)
	})
}

// headCache caches the tree heads whose signatures have been verified, because that costs far more
// than reading them. A row that is corrupted later no longer matches its cached copy, so the next
// read of it verifies it again.
type headCache struct {
	mu   sync.Mutex
	rows map[string]string // verified rows of bucketHeads; guarded by mu
}

// maxCachedHeads limits the cache of verified tree heads. The limit is generous, since only three
// heads per checksum database are in regular use.
const maxCachedHeads = 256

func (s *headCache) has(key, value []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.rows[string(key)]
	return ok && known == string(value)
}

func (s *headCache) add(key, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows == nil || len(s.rows) >= maxCachedHeads {
		s.rows = make(map[string]string)
	}
	s.rows[string(key)] = string(value)
}
