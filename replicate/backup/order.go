package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// A mirror that was rolled back to a snapshot keeps its cluster id, and soon passes the Raft index of
// its last backup. That backup may then have the only copy of an upload or a revocation, and --keep
// would delete it. So each generation must contain the changes of the one before it.

// checkFollows is [checkContinues] for the newest generation of an unencrypted backup. It uses
// the work directory for a copy of that generation's catalog.
func checkFollows(ctx context.Context, d files, last generation, work string, c *checkedCatalog) error {
	if last.manifest.Point == c.manifest.Point && last.manifest.Catalog == c.manifest.Catalog {
		return nil
	}

	// A damaged or archived catalog must not prevent the backup that replaces it.
	audit, err := last.lastAudit(ctx, d, work)
	if errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	return checkContinues(ctx, d, last.manifest.Point, audit, c)
}

// lastAudit identifies the last audit entry in g's catalog. After an error, the result is nil.
func (g generation) lastAudit(ctx context.Context, d files, work string) (*continuous.AuditFingerprint, error) {
	path := filepath.Join(work, "last-"+catalog.Name)
	defer os.Remove(path)
	if err := g.copyCatalog(ctx, d, path); err != nil {
		return nil, err
	}

	c, err := replicate.OpenCatalogFile(path)
	if err != nil {
		return nil, err
	}
	defer c.Close() // opened read-only, so the error can be ignored

	audit, err := continuous.LastAudit(ctx, c.Reader)
	if err != nil {
		return nil, err
	}
	return audit, nil
}

// checkContinues returns an error if c cannot follow the newest backup in d, which ended at last with
// the given audit entry. It may come from another cluster, be older, or have lost changes.
func checkContinues(ctx context.Context, d files, last catalog.Point,
	audit *continuous.AuditFingerprint, c *checkedCatalog) error {
	next := c.manifest.Point
	if next.Cluster != last.Cluster {
		return fmt.Errorf("the directory has backups of cluster %s, but this is cluster %s: name another directory",
			last.Cluster, next.Cluster)
	}
	if next.Index < last.Index {
		return fmt.Errorf("the newest backup there ends at entry %d, and this node has only %d: it is behind, "+
			"so back up another node. If all nodes were rolled back, that backup may have the only copy of "+
			"later uploads and revocations. %s", last.Index, next.Index, rescueAdvice(d))
	}

	isLost, err := lacksState(ctx, c.Reader, last, audit)
	if err != nil {
		return err
	}
	if isLost {
		return fmt.Errorf("the newest backup there has changes that this mirror has lost, as after a rollback to a "+
			"snapshot, and may have the only copy of uploads and revocations. %s", rescueAdvice(d))
	}
	return nil
}

// rescueAdvice says how to save the changes that only the backup in d has.
func rescueAdvice(d files) string {
	source := []string{d.String()}
	if encrypted, ok := d.(*encryptedDir); ok {
		source, d = append(source, "--identity", "FILE"), encrypted.files
	}

	advice := "To keep the changes of both, stop all nodes, run modmirror restore " + printable.Shell(source...) +
		" --replace, and follow its steps. "
	if _, isLocal := d.(backupDir); !isLocal {
		return advice + "To give up those of the backup, name a new prefix"
	}
	return advice + "Or run modmirror import " + printable.Shell(source...) +
		", repeat the lost revocations, removals and policy changes, and move that directory aside"
}
