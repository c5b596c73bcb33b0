package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"modmirror/mirror/store/bucket"
)

// A lifecycle rule can move any file of a backup to an offline tier, where Azure refuses to overwrite
// it. Deleting it first would risk the only copy. So the backup goes on, and names the file.

// skipIfArchived records a file for [Report.Archived] if err says so. It returns any other error.
func (c *copier) skipIfArchived(name string, err error) error {
	if !errors.Is(err, bucket.ErrArchived) {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.archived = append(c.archived, name)
	return nil
}

// checkArchivedAreOlder returns an error if a generation with an archived manifest may be newer than
// all readable ones. Only its name shows its age.
func checkArchivedAreOlder(readable []generation, archived []string) error {
	for _, name := range slices.Backward(archived) {
		if len(readable) == 0 || !readable[len(readable)-1].isNewerThan(name) {
			return fmt.Errorf("%s: %w; move it to a tier with instant access",
				generationFile(name, manifestName), bucket.ErrArchived)
		}
	}
	return nil
}

func (g generation) isNewerThan(name string) bool {
	return isGenerationName(name) && name < g.manifest.Made.Format(nameTimeFormat)
}

// reportArchivedManifests separates the older generations from those that stop a restore of newest.
func (m *maker) reportArchivedManifests(newest generation, archived []string) {
	for _, name := range archived {
		if newest.isNewerThan(name) {
			m.report.ArchivedGenerations = append(m.report.ArchivedGenerations, name)
		} else {
			m.archived = append(m.archived, generationFile(name, manifestName))
		}
	}
}

// hasLayoutOf stands in for an archived marker: only an encrypted backup has an index.
func (d bucketDir) hasLayoutOf(ctx context.Context, marker string) bool {
	_, err := d.size(ctx, indexName)
	if marker == encryptedMarker {
		return err == nil
	}
	return errors.Is(err, fs.ErrNotExist)
}
