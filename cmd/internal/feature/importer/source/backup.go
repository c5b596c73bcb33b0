package source

import (
	"context"
	"fmt"
	"io/fs"
	"iter"

	"modmirror/mirror/artifact"
	"modmirror/replicate/backup"
)

// backupSource is a [Source] that reads from a backup of another mirror.
type backupSource struct {
	*backup.Contents
	versions int
}

// OpenBackup opens a modmirror backup. Temporary files go into the work directory, which must be
// empty.
func OpenBackup(ctx context.Context, path, work string, ids backup.Identities) (Source, error) {
	c, err := backup.OpenContents(ctx, path, work, ids)
	if err != nil {
		return nil, err
	}

	b := &backupSource{Contents: c}
	// This loop only counts the versions. Any errors are reported when the import iterates over
	// them again.
	for range b.Versions(ctx) {
		b.versions++
	}
	return b, nil
}

func (b *backupSource) Describe() (string, int) { return "a backup of modmirror", b.versions }

func (b *backupSource) Versions(ctx context.Context) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		for man, err := range b.Manifests(ctx) {
			v := Version{
				Module:  man.Module,
				Mod:     !man.Mod.IsZero(),
				Zip:     !man.Zip.IsZero(),
				Private: man.Record.IsOwn(),
				Files:   backupFiles{contents: b.Contents, manifest: man},
			}
			if err == nil && !v.Mod && !v.Zip {
				continue
			}
			if !yield(v, err) {
				return
			}
		}
	}
}

type backupFiles struct {
	contents *backup.Contents
	manifest artifact.Manifest
}

func (b backupFiles) Read(ctx context.Context, k artifact.Kind) ([]byte, error) {
	if b.manifest.Ref(k).IsZero() {
		return nil, fs.ErrNotExist
	}
	data, err := b.contents.Read(ctx, b.manifest.Ref(k))
	if err != nil {
		return nil, damagedBackup(err)
	}
	return data, nil
}

func (b backupFiles) OpenZip(ctx context.Context) (*Zip, error) {
	f, err := b.contents.Open(ctx, b.manifest.Zip)
	if err != nil {
		return nil, damagedBackup(err)
	}
	return &Zip{File: f, Size: b.manifest.Zip.Size}, nil
}

// damagedBackup reports an unreadable file. It deliberately does not wrap err, so that a file lost
// from the backup is not mistaken for one that never existed.
func damagedBackup(err error) error {
	return fmt.Errorf("the backup is damaged: %v: %w", err, artifact.ErrVerification)
}
