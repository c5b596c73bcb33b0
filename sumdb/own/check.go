package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/witness"
)

// CheckKeys returns an error if, after [DB.Replace], one of the keys could not sign until an
// operator acts. It writes nothing, and asks no witness. A key that db has, and that already cannot
// sign, is no error: it must not hold back other changes.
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
		switch {
		case err == nil:
		case !errors.Is(err, errRefusal):
			return fmt.Errorf("the key in %s cannot be checked now; try again later: %w", key.File, err)
		case isKnown && errors.Is(running.check(ctx, running.Witnesses.Keys()), errRefusal):
		case running != nil && !isKnown && running.key.File == key.File:
			return fmt.Errorf("the key in %s cannot sign, so put the previous file back before the node restarts: %w",
				key.File, err)
		default:
			return fmt.Errorf("the key in %s cannot sign: %w", key.File, err)
		}
	}
	return nil
}

// check returns the refusal that s would meet at its next head. It may be called while s runs.
func (s *signer) check(ctx context.Context, witnesses []string) error {
	last, err := s.name(ctx)
	if err != nil {
		return err
	}
	st, err := s.Catalog.State(ctx)
	if err != nil {
		return err
	}

	switch {
	case last == nil:
		return s.checkNewName(ctx, st)
	case last.Retired && last.Bucket != "" && !last.Inherited: // the key is still needed to end the chain
		return nil
	case last.Retired:
		return refuse("its name is retired: remove it from --own-sumdb-key-file, or %s", adviceNewName)
	case last.Inherited && len(last.Witnesses) == 0 && last.Bucket == "" && !s.UseBucket:
		return errEnded
	}

	if err := cmp.Or(checkWitnesses(last, witnesses), s.checkBucket(last)); err != nil || last.Inherited {
		return err // a takeover may still add the records that the marks have
	}
	return s.checkHistory(ctx, st.Size)
}

// checkNewName returns the refusal that s would meet for a name that the catalog lacks.
func (s *signer) checkNewName(ctx context.Context, st artifact.OwnState) error {
	if st.Cluster == "" {
		return errNoCluster
	}

	if s.UseBucket && !st.Refounded.IsZero() { // the name may be newer than the restored backup
		newest, err := s.chain().newest(ctx, 0, segment{})
		if err != nil || newest.state == chainOpen {
			return err
		}
	}

	isUnused, err := s.key.checkOwner(st)
	if err != nil || !isUnused {
		return err
	}

	f, err := os.OpenFile(s.key.File, os.O_RDWR, 0)
	if err != nil {
		return unwritable(st, err)
	}
	return f.Close()
}
