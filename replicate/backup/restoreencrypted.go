package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// encryptedSource reads one backup (a generation) from an encrypted backup directory. It is as
// untrusted as any other source, because anyone with the public key can create encrypted files.
type encryptedSource struct {
	dir        files
	ids        Identities
	packs      []pack
	generation encryptedGeneration
	later      []encryptedGeneration // the generations after it, the oldest first
	manifest   Manifest
}

// openEncryptedSource opens the backup (generation) in d with this name, or the newest one if name
// is "".
func openEncryptedSource(ctx context.Context, d files, name string, ids Identities) (*encryptedSource, error) {
	s := &encryptedSource{dir: d, ids: ids}
	index, err := readIndex(ctx, d)
	if err != nil {
		return nil, err
	}
	s.packs = index.Packs

	found := false
	for i, g := range index.Generations { // oldest first
		if name == "" || g.Name == name {
			s.generation, s.later, found = g, index.Generations[i+1:], true
		}
	}

	if !found && name != "" {
		return nil, usageError("--generation %s: no such generation", name)
	}
	if !found {
		return nil, errNoGeneration
	}
	return s, nil
}

func (s *encryptedSource) String() string { return s.dir.String() }

func (s *encryptedSource) Close() error { return nil }

// open opens an encrypted tar.
func (s *encryptedSource) open(ctx context.Context, name string) (*tarSource, error) {
	f, err := s.dir.open(ctx, name)
	if err != nil {
		return nil, err
	}
	plain, err := s.ids.decrypt(f)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return &tarSource{name: name, stream: plain, close: f.Close}, nil
}

func (s *encryptedSource) catalog(ctx context.Context, path string) (err error) {
	t, err := s.open(ctx, s.generation.file())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Close()) }()

	if err := t.catalog(ctx, path); err != nil {
		return fmt.Errorf("%s: %w", t, err)
	}

	h, err := t.next()
	if err != nil || h.Name != manifestName {
		return fmt.Errorf("%s: want %s after the catalog: %w",
			t, manifestName, errors.Join(err, artifact.ErrVerification))
	}
	b, err := io.ReadAll(io.LimitReader(t.tar, maxManifest+1))
	if err == nil {
		s.manifest, err = parseManifest(b)
	}
	return err
}

func (s *encryptedSource) matches(m Manifest) error { return s.manifest.checkAgainst(m) }

// fill extracts this generation's blobs and tiles from the packs (encrypted tar files). It reads
// every pack, and skips blobs that only other generations need.
func (s *encryptedSource) fill(ctx context.Context, to *copier, store *store.Store, work string,
	c *checkedCatalog) (m Manifest, err error) {
	in := packUnpacker{tarUnpacker{copier: to, store: store, checkedCatalog: c}}
	return s.manifest, in.run(ctx, work, func() error {
		for _, p := range s.packs {
			err := s.read(p, &in)
			if err != nil {
				err = s.salvage(p, &in, err)
			}
			if err != nil {
				return fmt.Errorf("%w; modmirror backup --verify replaces a damaged file, while the mirror has its data", err)
			}
		}
		return in.reuseStored()
	})
}

func (s *encryptedSource) read(p pack, in *packUnpacker) (err error) {
	t, err := s.open(in.ctx, p.file())
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is missing: %w", p.file(), artifact.ErrVerification)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Close()) }()

	t.tar = tar.NewReader(&limitedReader{ctx: in.ctx, r: t.stream})
	in.tarSource = t
	in.prevName = ""
	if err := in.unpackFiles(); err != nil {
		return fmt.Errorf("%s: %w", t, err)
	}
	return nil
}

// packUnpacker extracts the encrypted tar files of a backup (see [pack]) into a data directory.
type packUnpacker struct{ tarUnpacker }

// unpackFiles extracts the blobs and tiles that the restore needs from the current [pack].
func (in *packUnpacker) unpackFiles() error {
	for {
		h, err := in.tar.Next()
		// EOF cannot be the result of truncation here, because the decryption (package age)
		// authenticates the end of the stream.
		if err == io.EOF {
			return nil
		}
		if h, err = requireRegularFile(h, err); err != nil {
			return err
		}

		switch {
		case in.ctx.Err() != nil:
			return context.Cause(in.ctx)
		case strings.HasPrefix(h.Name, "blobs/"):
			err = in.unpackBlob(h)
		case in.tileStores[tilePrefixOf(h.Name)] != nil:
			err = in.unpackTile(h)
		}
		if err != nil {
			return err
		}
		in.prevName = h.Name
	}
}

func (in *packUnpacker) unpackBlob(h *tar.Header) error {
	b, found, err := in.findBlob(h)
	if err != nil || !found {
		return err
	}
	if in.unpacked[b.index] {
		return nil
	}
	if in.store.Has(b.ref) && in.store.Verify(in.ctx, b.ref) == nil { // already copied by an interrupted restore
		return nil
	}
	return in.commit(h, b)
}

// reuseStored verifies the blobs that were not extracted from any [pack]. They must already be in
// the store from an interrupted restore, or be lost with a damaged part of a pack.
func (in *packUnpacker) reuseStored() error {
	for b, err := range in.checkedCatalog.blobs.all() {
		switch {
		case err != nil:
			return err
		case in.ctx.Err() != nil:
			return context.Cause(in.ctx)
		case in.unpacked[b.index]:
			continue
		case !in.store.Has(b.ref):
			err := fmt.Errorf("%s (%s) is missing in all packs: %w", blobFile(b.ref.Digest), b, artifact.ErrVerification)
			if len(in.copier.damagedPacks) == 0 || in.copier.skipIfDamaged(b, err) != nil {
				return err
			}
			continue
		}

		in.commits.Go(func() error {
			in.copier.finishBlob(in.ctx, b, blobReused)
			return nil
		})
	}
	return nil
}
