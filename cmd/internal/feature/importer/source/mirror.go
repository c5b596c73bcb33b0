package source

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/backup"
)

// mirrorSource is a [Source] that reads the data of another mirror: a backup, or a stopped node.
type mirrorSource struct {
	*backup.Contents
	layout string
	// names has the private versions first. Some have no other source, so neither a full disk nor
	// an outage of the checksum database may end the import before them.
	names []module.Version
}

// OpenBackup opens a modmirror backup. Temporary files go into the work directory, which must be
// empty.
func OpenBackup(ctx context.Context, path, work string, ids backup.Identities) (Source, error) {
	c, err := backup.OpenContents(ctx, path, work, ids)
	if err != nil {
		return nil, err
	}
	return newMirrorSource(ctx, c, "a backup of modmirror"), nil
}

func openNode(ctx context.Context, dir, work string) (Source, error) {
	c, err := backup.OpenNodeContents(ctx, dir, work)
	if err != nil {
		return nil, err
	}
	return newMirrorSource(ctx, c, "the data directory of a stopped node"), nil
}

func newMirrorSource(ctx context.Context, c *backup.Contents, layout string) *mirrorSource {
	s := &mirrorSource{Contents: c, layout: layout}
	all, err := c.Salvage().Versions(ctx)
	if err != nil {
		s.Unread = append(s.Unread, fmt.Errorf("a part of the catalog cannot be read: %w", err))
	}

	var public []module.Version
	for _, mv := range all {
		switch v, ok := s.version(ctx, mv); {
		case ok && v.Private:
			s.names = append(s.names, mv)
		case ok:
			public = append(public, mv)
		}
	}
	s.names = append(s.names, public...)
	return s
}

func (s *mirrorSource) Describe() (string, int) { return s.layout, len(s.names) + len(s.Unread) }

func (s *mirrorSource) Versions(ctx context.Context) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		for _, mv := range s.names {
			if v, ok := s.version(ctx, mv); ok && !yield(v, nil) {
				return
			}
		}
		for _, err := range s.Unread {
			if !yield(Version{Module: module.Version{Path: "other versions"}, Err: &DamageError{err}}, nil) {
				return
			}
		}
	}
}

// version returns false if there is nothing to import: mv is removed, or has no files.
func (s *mirrorSource) version(ctx context.Context, mv module.Version) (Version, bool) {
	man, removed, err := s.Salvage().Manifest(ctx, mv)
	if removed {
		return Version{}, false
	}
	if err != nil {
		return Version{Module: mv, Err: &DamageError{err}}, true
	}

	v := Version{
		Module:  mv,
		Mod:     !man.Mod.IsZero(),
		Zip:     !man.Zip.IsZero(),
		Private: man.Record.IsOwn(),
		Files:   mirrorFiles{contents: s.Contents, manifest: man},
	}
	if !v.Private {
		return v, v.Mod || v.Zip
	}

	v.Mod = v.Mod || v.Zip // a private version needs both, and the zip has a copy of the go.mod
	// A damaged provenance must not cost the version.
	if p, err := s.Provenance(ctx, mv); err == nil && p.By != "" && p.Time.Unix() > 0 {
		v.Provenance = &p
	}
	if !v.Zip && v.Provenance == nil {
		v.ZipSum = man.ZipSum // the mirror has evicted the zip, and its source has it
	}
	return v, v.Mod
}

type mirrorFiles struct {
	contents *backup.Contents
	manifest artifact.Manifest
}

func (m mirrorFiles) Read(ctx context.Context, k artifact.Kind) ([]byte, error) {
	var data []byte
	err := fs.ErrNotExist
	if ref := m.manifest.Ref(k); !ref.IsZero() {
		if data, err = m.contents.Read(ctx, ref); err != nil {
			err = &DamageError{fmt.Errorf("its .%s: %w", k, err)}
		}
	}

	// Versions with the same go.mod share one copy of it, so its loss would cost them all.
	if err != nil && k == artifact.Mod {
		if mod, zipErr := m.modInZip(ctx); zipErr == nil && artifact.ModSum(mod) == m.manifest.ModSum {
			return mod, nil
		}
	}
	return data, err
}

func (m mirrorFiles) modInZip(ctx context.Context) ([]byte, error) {
	f, err := m.OpenZip(ctx)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	z, err := zip.NewReader(f, f.Size)
	if err != nil {
		return nil, err
	}
	mod, err := z.Open(m.manifest.Module.String() + "/go.mod")
	if err != nil {
		return nil, err
	}
	defer mod.Close()
	return readSmall(mod, artifact.Mod)
}

func (m mirrorFiles) OpenZip(ctx context.Context) (*Zip, error) {
	f, err := m.contents.Open(ctx, m.manifest.Zip)
	switch {
	case err == nil:
		return &Zip{File: f, Size: m.manifest.Zip.Size}, nil
	case !m.contents.IsOnlyInBucket(ctx, m.manifest):
		return nil, &DamageError{fmt.Errorf("its zip: %w", err)}
	case m.manifest.Record.IsOwn():
		return nil, &DamageError{errors.New("its zip is only in the node's bucket; a restore from that bucket has it")}
	}
	return nil, fs.ErrNotExist
}

// DamageError means that a stopped node or a backup has lost a file, or a row of its catalog. It
// matches [artifact.ErrVerification] and not its cause, so that a lost file is not mistaken for one
// that never existed.
type DamageError struct{ cause error }

func (e *DamageError) Error() string { return e.cause.Error() }
func (e *DamageError) Unwrap() error { return artifact.ErrVerification }
