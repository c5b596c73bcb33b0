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

// encryptedSource is one generation of an encrypted directory. It is untrusted like the other
// sources, because encrypting takes only the public key.
type encryptedSource struct {
	dir        files
	ids        Identities
	packs      []pack
	generation encryptedGeneration
	manifest   Manifest
}

// openEncryptedSource opens the generation with this name, or the newest one if name is "".
func openEncryptedSource(ctx context.Context, d files, name string, ids Identities) (*encryptedSource, error) {
	s := &encryptedSource{dir: d, ids: ids}
	index, err := readIndex(ctx, d)
	if err != nil {
		return nil, err
	}
	s.packs = index.Packs
	found := false
	for _, g := range index.Generations { // oldest first
		if name == "" || g.Name == name {
			s.generation, found = g, true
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
	return &tarSource{name: name, in: plain, close: f.Close}, nil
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
		return fmt.Errorf("%s: want %s after the catalog: %w", t, manifestName, errors.Join(err, artifact.ErrRefused))
	}
	b, err := io.ReadAll(io.LimitReader(t.tar, maxManifest+1))
	if err == nil {
		s.manifest, err = parseManifest(b)
	}
	return err
}

func (s *encryptedSource) matches(m Manifest) error { return s.manifest.checkAgainst(m) }

// fill reads all packs, and skips the blobs that only other generations need.
func (s *encryptedSource) fill(ctx context.Context, to *copier, store *store.Store, work string, c *checkedCatalog) (m Manifest, err error) {
	in := packUnpacker{tarUnpacker: tarUnpacker{to: to, store: store, c: c}, wanted: map[artifact.Digest]artifact.Ref{}}
	for _, ref := range c.blobs.refs {
		in.wanted[ref.Digest] = ref
	}
	err = in.run(ctx, work, func() error {
		for _, p := range s.packs {
			if err := s.read(p, &in); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return s.manifest, err
	}
	for _, ref := range c.blobs.refs {
		if !store.Has(ref) {
			return s.manifest, fmt.Errorf("%s (%s) is missing in all packs: %w",
				blobFile(ref.Digest), c.blobs.of[ref.Digest], artifact.ErrRefused)
		}
	}
	return s.manifest, nil
}

func (s *encryptedSource) read(p pack, in *packUnpacker) (err error) {
	t, err := s.open(in.ctx, p.file())
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is missing: %w", p.file(), artifact.ErrRefused)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Close()) }()
	t.tar = tar.NewReader(&limitedReader{ctx: in.ctx, r: t.in})
	in.tarSource, in.last = t, ""
	if err := in.files(); err != nil {
		return fmt.Errorf("%s: %w", t, err)
	}
	return nil
}

// packUnpacker copies the files of packs into a data directory.
type packUnpacker struct {
	tarUnpacker
	wanted map[artifact.Digest]artifact.Ref // blobs in the catalog that were not found in a pack yet
}

// files copies the wanted files of a pack.
func (in *packUnpacker) files() error {
	for {
		h, err := in.tar.Next()
		if err == io.EOF { // age has authenticated the end of the stream
			return nil
		}
		if h, err = plainFile(h, err); err != nil {
			return err
		}
		switch {
		case in.ctx.Err() != nil:
			return context.Cause(in.ctx)
		case strings.HasPrefix(h.Name, "blobs/"):
			err = in.blob(h)
		case in.stores[h.Name[:strings.Index(h.Name, "/tile/")+1]] != nil:
			err = in.tile(h)
		}
		if err != nil {
			return err
		}
		in.last = h.Name
	}
}

func (in *packUnpacker) blob(h *tar.Header) error {
	d, err := parseBlobFile(h.Name)
	if err != nil {
		return err
	}
	ref, ok := in.wanted[d]
	if !ok {
		return nil
	}
	delete(in.wanted, d)
	if in.store.Has(ref) { // from an interrupted restore
		in.to.countBlob(ref, false)
		return nil
	}
	return in.commit(h, ref)
}
