package catalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Salvage reads the versions of a catalog that may be damaged, so that the intact ones can be
// copied to another mirror. Damage fails only the versions that it affects.
type Salvage struct{ reader *Reader }

// Salvage returns the reader that tolerates damage.
func (c *Reader) Salvage() Salvage { return Salvage{c} }

// Versions returns the names of all versions, in key order. Both the manifests and the leaves of the
// Merkle tree name each version, so the list is complete if either is readable. Otherwise Versions
// returns the names that it has found, and an error.
func (s Salvage) Versions(ctx context.Context) ([]module.Version, error) {
	keys := map[string]bool{}
	manifestsErr := s.reader.Read(ctx, func(tx Tx) error {
		return tx.eachRow(bucketManifests, func(key, _ []byte) error {
			keys[string(key[:min(len(key), maxSalvagedKey)])] = true
			return nil
		})
	})
	leavesErr := s.reader.Read(ctx, func(tx Tx) error {
		var malformed error
		err := tx.eachRow(bucketLeaves, func(key, value []byte) error {
			if l, err := parseLeaf(key, value); err != nil {
				malformed = damaged(err, "catalog row s %.8x", key)
			} else {
				keys[string(l.key[:min(len(l.key), maxSalvagedKey)])] = true
			}
			return nil
		})
		return errors.Join(err, malformed)
	})

	versions := make([]module.Version, 0, len(keys))
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		path, version, _ := strings.Cut(key, "@")
		versions = append(versions, module.Version{Path: path, Version: version})
	}
	if manifestsErr != nil && leavesErr != nil {
		return versions, manifestsErr
	}
	return versions, nil
}

// maxSalvagedKey limits the memory for a key whose length is damaged.
const maxSalvagedKey = 4096

// Manifest returns the manifest of a version that [Salvage.Versions] has listed, and whether the
// version is removed. It does not need the Merkle leaf, so the caller must verify the files against
// the manifest.
func (s Salvage) Manifest(ctx context.Context, mv module.Version) (m artifact.Manifest, removed bool, _ error) {
	key := moduleKey(mv)
	err := s.reader.Read(ctx, func(tx Tx) error {
		removed = tx.get(bucketRemovals, key) != nil

		row, err := parseManifestRow(tx.get(bucketManifests, key))
		if err == nil {
			err = tx.checkSalvaged(mv, row.Manifest)
		}
		if err != nil {
			return damaged(err, "its row in the catalog")
		}
		m = row.Manifest
		return nil
	})
	return m, removed, err
}

func (tx Tx) checkSalvaged(mv module.Version, m artifact.Manifest) error {
	if m.Module != mv {
		return fmt.Errorf("it is that of %s", m.Module)
	}
	// A private version must not pass as public, or its name would go to a checksum database.
	if !m.Record.IsOwn() && tx.get(bucketKeys, []byte(m.Record.Database)) == nil {
		return fmt.Errorf("it names the unknown checksum database %.100q", m.Record.Database)
	}
	return m.Validate()
}
