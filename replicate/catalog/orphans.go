package catalog

import (
	"context"
	"errors"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// OrphanedZip is a zip that the old cluster stored after the point to which it was restored. No
// manifest refers to it, but the bucket may still have it. Only this row lets a later removal of the
// version find that copy.
type OrphanedZip struct {
	Module module.Version
	Digest artifact.Digest
}

// orphanPrefix begins the rows of bucketFacts that hold an [OrphanedZip]. The key continues with the
// canonical path@version, 0 and the digest. The value is an empty [Facts].
const orphanPrefix = "orphaned zip "

func orphansPrefixOf(mv module.Version) []byte {
	return factsPrefix(orphanPrefix + names.Canonical(mv.Path) + "@" + names.VersionKey(mv.Version))
}

// AddOrphanedZips adds zips to the restored catalog at path, before [Refound].
func AddOrphanedZips(path string, zips []OrphanedZip) error {
	if len(zips) == 0 {
		return nil
	}

	return updateRestored(path, func(tx Tx) error {
		for _, z := range zips {
			key := append(orphansPrefixOf(z.Module), z.Digest[:]...)
			value, err := appendFacts(nil, Facts{})
			if err != nil {
				return err
			}
			if err := tx.bucket(bucketFacts).Put(key, appendChecksum(key, value)); err != nil {
				return err
			}
		}
		return nil
	})
}

// OrphanedZips returns the zips that all earlier restores have orphaned, under their canonical names.
func (r Retention) OrphanedZips(ctx context.Context) ([]OrphanedZip, error) {
	return query(ctx, r.reader, func(tx Tx) ([]OrphanedZip, error) { return tx.orphanedZips([]byte(orphanPrefix)) })
}

// RemovedOrphans returns the orphaned zips of removed versions. Their Seq is 0, because no change of
// this catalog has dropped them.
func (r Retention) RemovedOrphans(ctx context.Context) ([]artifact.DroppedZip, error) {
	return query(ctx, r.reader, func(tx Tx) (removed []artifact.DroppedZip, _ error) {
		err := tx.eachRow(bucketRemovals, func(key, value []byte) error {
			removal, err := parseRemoval(key, value)
			if err != nil {
				return err
			}

			zips, err := tx.orphanedZips(orphansPrefixOf(removal.Module))
			for _, z := range zips {
				ref := artifact.Ref{Digest: z.Digest}
				removed = append(removed, artifact.DroppedZip{Module: removal.Module, Ref: ref, Removed: true})
			}
			return err
		})
		return removed, err
	})
}

func (tx Tx) orphanedZips(prefix []byte) (zips []OrphanedZip, _ error) {
	if tx.Level() < auditLevel {
		return nil, nil
	}

	for key, value := range withPrefix(tx.bucket(bucketFacts), prefix) {
		if _, err := parseFacts(key, value); err != nil {
			return nil, err
		}

		var z OrphanedZip
		name, digest, _ := strings.Cut(string(key[len(orphanPrefix):]), "\x00")
		if len(digest) != len(z.Digest) {
			return nil, damaged(errors.New("malformed"), "orphaned zip %q", key)
		}
		copy(z.Digest[:], digest)
		z.Module.Path, z.Module.Version, _ = strings.Cut(name, "@")
		zips = append(zips, z)
	}
	return zips, nil
}
