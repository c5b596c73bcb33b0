package gate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
)

// Temporary is a temporary file containing a blob whose digest has been verified. The blob is never
// added to the store.
type Temporary struct {
	*io.SectionReader
	draft *store.Draft
}

// Close deletes the file.
func (t Temporary) Close() error {
	t.draft.Discard()
	return nil
}

// Open returns a new handle to the file, which stays readable after t is closed.
func (t Temporary) Open() (*os.File, artifact.Ref, error) {
	f, err := os.Open(t.draft.Name())
	return f, t.draft.Ref(), err
}

// Temporary copies body to a temporary file, and verifies it against ref as [CheckDigest] does.
// pace may be nil.
func (g *Gate) Temporary(ctx context.Context, ref artifact.Ref, body io.Reader, pace Pacer) (Temporary, error) {
	if err := g.config.CheckSpace(ref.Size); err != nil {
		return Temporary{}, err
	}

	d, err := g.config.Store.Create(ref.Size + 1)
	if err != nil {
		return Temporary{}, err
	}
	if err := copyChecked(ctx, d, body, ref, pace); err != nil {
		d.Discard()
		return Temporary{}, err
	}
	return Temporary{SectionReader: io.NewSectionReader(d, 0, ref.Size), draft: d}, nil
}

// CheckDigest reads body unless it stalls, and verifies it against ref. If the digest differs,
// the error matches [artifact.ErrVerification].
func CheckDigest(ctx context.Context, ref artifact.Ref, body io.Reader) error {
	return copyChecked(ctx, io.Discard, body, ref, nil)
}

// copyChecked copies body to the writer, and fails unless the data has the size and digest of ref.
func copyChecked(ctx context.Context, to io.Writer, body io.Reader, ref artifact.Ref, pace Pacer) error {
	watched := stall.NewReader(ctx, body, ref.Size, TransferStall)
	defer watched.Close()
	body = stall.ReportingFile(ctx, watched, 0, ref.Size)

	h := sha256.New()
	n, err := io.Copy(io.MultiWriter(h, to), io.LimitReader(Paced(ctx, body, pace), ref.Size+1))
	switch {
	case err != nil || n < ref.Size:
		return fmt.Errorf("truncated after %d of %d bytes: %v: %w", n, ref.Size, err, artifact.ErrUnavailable)
	case artifact.Digest(h.Sum(nil)) != ref.Digest:
		return fmt.Errorf("the object has other bytes than %v: %w", ref, artifact.ErrVerification)
	}
	return nil
}
