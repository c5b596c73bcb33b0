package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/store/bucket"
)

// files abstracts a backup directory on disk ([backupDir]) or in a bucket ([bucketDir]). Names are
// slash-separated. An error that matches [artifact.ErrUnavailable] indicates an outage, not a
// problem with the file.
type files interface {
	String() string
	open(ctx context.Context, name string) (io.ReadCloser, error)
	size(ctx context.Context, name string) (int64, error)

	// entries returns the base names of a directory's entries.
	entries(ctx context.Context, dir string) ([]string, error)

	// generationNames lists the completed generations in an unencrypted backup directory. A
	// generation is the result of one backup run.
	generationNames(ctx context.Context) ([]string, error)

	// create writes a new file, while replace may overwrite an existing one. Both are atomic and
	// durable.
	create(ctx context.Context, name string, write func(io.Writer) error) (Sum, error)
	replace(ctx context.Context, name string, data []byte) error
	remove(ctx context.Context, name string) error
}

// readAll reads at most limit+1 bytes of a file. The extra byte lets the caller detect a file that
// exceeds the limit.
func readAll(ctx context.Context, d files, name string, limit int64) ([]byte, error) {
	return bounded.ReadStart(func() (io.ReadCloser, error) { return d.open(ctx, name) }, limit+1)
}

// checkSum verifies a file's size and SHA-256. On a mismatch, the error matches
// [artifact.ErrDamaged].
func (c *copier) checkSum(ctx context.Context, d files, name string, want Sum) error {
	f, err := d.open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()

	h := sha256.New()
	n, err := io.Copy(h, &limitedReader{ctx: ctx, r: io.LimitReader(f, want.Bytes+1), limit: c.limit})
	if got := hexOf(h); err == nil && (n != want.Bytes || got != want.SHA256) {
		err = fmt.Errorf("it has %d bytes with the SHA-256 %s, want %s: %w", n, got, want.SHA256, artifact.ErrDamaged)
	}
	return err
}

// checkFile checks that a file exists and has the expected size. With --verify, it also compares
// the checksum. It needs no decryption key. A problem with the file is returned as damage, whereas
// err means that the check itself could not run.
func (c *copier) checkFile(ctx context.Context, d files, name string, want Sum) (damage, err error) {
	size, damage := d.size(ctx, name)
	if damage == nil && size != want.Bytes {
		damage = fmt.Errorf("it has %d bytes, want %d: %w", size, want.Bytes, artifact.ErrDamaged)
	}
	if damage == nil && c.verify && c.checkSum(ctx, d, name, want) != nil {
		// A backup with a damaged file gets deleted, so read again to rule out a transient error.
		damage = c.checkSum(ctx, d, name, want)
	}

	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errors.Is(damage, artifact.ErrUnavailable) && !errors.Is(damage, bucket.ErrArchived):
		return nil, damage
	}
	return damage, nil
}

// checkMarker returns an error unless d's marker file has the given content. That file
// states the format of the backups in d, and whether they are encrypted.
func checkMarker(ctx context.Context, d files, marker string) error {
	b, err := readAll(ctx, d, markerName, maxManifest)
	switch {
	case err != nil || string(b) == marker:
		return err
	case string(b) == plainMarker || string(b) == encryptedMarker:
		return usageError("%s cannot hold both encrypted and unencrypted backups: "+
			"name another directory, or use --recipient as before", d)
	}
	return fmt.Errorf("%s/%s is in the format %.100q, which this version of modmirror does not know: %w",
		d, markerName, b, artifact.ErrVerification)
}
