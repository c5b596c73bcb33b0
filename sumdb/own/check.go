package own

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/witness"
)

// CheckKeys is a dry run of [DB.Replace]. It returns an error if one of the keys would be unable to
// sign without an operator's help. It writes nothing and contacts no witness. A key that is already
// in use and already unable to sign is accepted, so that it does not block unrelated changes.
func (db *DB) CheckKeys(ctx context.Context, keys []*Key, witnesses []witness.Spec) error {
	var witnessKeys []string
	for _, w := range witnesses {
		witnessKeys = append(witnessKeys, w.Key)
	}

	for _, key := range keys {
		running := db.signer(key.Name)
		isKnown := running != nil && running.key.Verifier == key.Verifier
		if isKnown && running.key.File == key.File && slices.Equal(running.Witnesses.Keys(), witnessKeys) {
			continue
		}

		next := &signer{Config: &db.config, names: db.names, key: key}
		err := next.check(ctx, witnessKeys)
		if err == nil {
			continue
		}
		if !errors.Is(err, errRefusal) {
			return fmt.Errorf("the key in %s cannot be checked now; try again later: %w", key.File, err)
		}
		if isKnown && errors.Is(running.check(ctx, running.Witnesses.Keys()), errRefusal) {
			continue // the key cannot sign with the current configuration either
		}

		fileOverwritten := running != nil && !isKnown && running.key.File == key.File
		if fileOverwritten {
			return fmt.Errorf("the key in %s cannot sign, so put the previous file back before the node restarts: %w",
				key.File, err)
		}
		return fmt.Errorf("the key in %s cannot sign: %w", key.File, err)
	}
	return nil
}

// check returns the error with which s would refuse to sign its next tree head, if any. It may be
// called while s is running.
func (s *signer) check(ctx context.Context, witnesses []string) error {
	row, err := s.catalogRow(ctx)
	if err != nil {
		return err
	}
	st, err := s.Catalog.State(ctx)
	if err != nil {
		return err
	}

	switch {
	case row == nil:
		return s.checkNewName(ctx, st)
	case row.Retired && row.Bucket != "" && !row.Inherited:
		// Accept the key even though the database is retired. It is still needed to sign the object
		// that records the retirement in the bucket.
		return nil
	case row.Retired:
		return refuse("its name is retired: remove it from --own-sumdb-key-file, or %s", adviceNewName)
	}

	// After a restore, only witnesses or a bucket can show that no client has a newer head.
	canResume := len(row.Witnesses) > 0 || row.Bucket != "" || s.UseBucket
	if row.Inherited && !canResume {
		return errEnded
	}

	if err := checkWitnesses(row, witnesses); err != nil {
		return err
	}
	if err := s.checkBucket(row); err != nil {
		return err
	}
	if row.Inherited {
		// Skip the rollback check for a database inherited through a restore. Its log may be behind
		// the last signed head now, but the signer can still add the missing records when it takes
		// the database over.
		return nil
	}
	return s.checkNoRollback(ctx, st.Size)
}

// checkNewName is like [signer.check], for a database name that is not in the catalog yet.
func (s *signer) checkNewName(ctx context.Context, st artifact.OwnState) error {
	if st.Cluster == "" {
		return errNoCluster
	}

	// In a restored cluster, the database may have been created after the backup was taken. The
	// catalog then does not know it, but the cluster can still resume signing for it if the bucket
	// has its segments.
	if s.UseBucket && !st.Refounded.IsZero() {
		newest, err := s.chain().newest(ctx, 0, segment{})
		if err != nil || newest.state == chainOpen {
			return err
		}
	}

	isUnused, err := s.key.checkOwner(st)
	if err != nil || !isUnused {
		return err
	}

	// An unused key file must be writable, so that the signer can record which cluster uses the
	// key.
	f, err := os.OpenFile(s.key.File, os.O_RDWR, 0)
	if err != nil {
		return unwritableKeyError(st, err)
	}
	return f.Close()
}
