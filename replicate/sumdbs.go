package replicate

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// SumDBs reads and commits the keys, tree heads and forks of checksum databases.
type SumDBs struct {
	Reader
	proposer *Proposer
}

// TrustDatabase commits the verifier key of a checksum database, so that the database's tree heads
// and records can be committed. Each node still accepts only the databases allowed by its own
// [Config.Databases].
//
// If the cluster already has a different key for that database name, the error matches
// [artifact.ErrVerification]. If such an error also matches [artifact.ErrUnavailable], a retry may
// succeed, because the leader is not configured for the database.
func (d SumDBs) TrustDatabase(ctx context.Context, key string) error {
	name, err := catalog.DatabaseOf(key)
	if err != nil {
		return err
	}

	committedKey := ""
	err = d.db.Read(ctx, func(s catalog.Tx) error {
		committedKey = s.DatabaseKey(name)
		return nil
	})
	if err != nil || committedKey == key {
		return err
	}
	if committedKey != "" {
		return fmt.Errorf("this cluster knows the checksum database %s by the key %s, which cannot change: "+
			"start with that key and have the database sign with both keys, or give the database a new name: %w",
			name, committedKey, artifact.ErrVerification)
	}

	return d.proposer.commit(ctx, catalog.TrustCommand{Key: key})
}

// CommitTreeHead commits msg, a signed tree head of db. For the first head, base is 0 and there is
// no proof. Otherwise base is the size of the newest committed head, and proof is the consistency
// proof between the two trees. A larger tree becomes the newest head. A smaller one is also kept,
// so that records can be proved against it. Committing a known head again succeeds.
//
// The error matches:
//
//   - [artifact.ErrStale] if base is no longer the newest size.
//   - [artifact.ErrVerification] if the signature or proof is invalid, or a different root of the same
//     size is committed. The latter is a fork: both notes are kept as evidence, and db is frozen.
//   - [artifact.ErrUnavailable] while db is frozen or nothing can be committed.
func (d SumDBs) CommitTreeHead(ctx context.Context, db string, msg []byte, base int64, proof tlog.TreeProof) error {
	if known, err := d.knowsHead(ctx, db, msg); err != nil || known {
		return err
	}
	if base < 0 {
		return fmt.Errorf("tree head of %s builds on %d records: %w", db, base, artifact.ErrStale)
	}

	fault.Point(fault.HeadCommit)
	c := catalog.HeadCommand{Database: db, Note: msg, Base: base, Proof: proof}
	err := d.proposer.commitUntil(ctx, c, func() bool {
		known, err := d.knowsHead(ctx, db, msg)
		return known && err == nil
	})
	if err != nil {
		return err
	}
	fault.Point(fault.HeadCommitted)
	return nil
}

// knowsHead reports whether the signed tree head msg is committed. It fails if msg is invalid.
func (d SumDBs) knowsHead(ctx context.Context, db string, msg []byte) (known bool, err error) {
	var invalidErr error
	err = d.db.Read(ctx, func(s catalog.Tx) (err error) {
		if s.DatabaseKey(db) == "" {
			return fmt.Errorf("the cluster does not use %s yet; name it in --sumdb of every node: %w",
				db, artifact.ErrUnavailable)
		}
		known, invalidErr, err = s.KnowsHead(db, msg)
		return err
	})
	return known, errors.Join(err, invalidErr)
}

// CommitFork commits the proof that a checksum database signed two histories. The database is then
// frozen until AckFork is called: existing records and heads are kept, but no new ones are
// committed. The error matches [artifact.ErrVerification] if f does not prove a fork.
func (d SumDBs) CommitFork(ctx context.Context, f artifact.Fork) error {
	return d.proposer.commit(ctx, catalog.ForkCommand{Fork: f})
}

// AckFork acknowledges a fork of the checksum database, so that new records are accepted from it
// again. The evidence of the fork is kept. The error matches [fs.ErrNotExist] if there is no fork
// to acknowledge.
func (d SumDBs) AckFork(ctx context.Context, db string) error {
	return d.proposer.commit(ctx, catalog.AckForkCommand{Database: db})
}

// notifyForks calls c.OnFork once for each committed fork, even if it has been acknowledged. Apply
// must not block on that callback, so it only signals the changed channel. notifyForks then reads
// the forks from the catalog.
func notifyForks(ctx context.Context, db *catalog.DB, changed <-chan struct{}, c *Config) {
	notified := map[string]bool{}
	for {
		var all map[string]artifact.Fork
		err := db.View(func(s catalog.Tx) (err error) {
			all, err = s.AllForks()
			return err
		})
		if err != nil {
			c.Log.Error("evidence of a fork cannot be read", "err", err)
		}

		for key, fork := range all {
			if !notified[key] {
				notified[key] = true
				c.OnFork(fork)
			}
		}

		if !task.Await(ctx, changed) {
			return
		}
	}
}
