package catalog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
)

// Send writes a copy of the catalog to w, followed by its SHA-256, for [Receive] to read. Avoid
// slow writers: bbolt cannot reuse freed pages until the copy is done. Send refuses a catalog that
// is damaged or has diverged from those of the other nodes.
func (c *Reader) Send(ctx context.Context, w io.Writer) error {
	_, err := c.Copy(ctx, w)
	return err
}

// Copy is like [Reader.Send], but also returns the index of the last log entry in the copy.
func (c *Reader) Copy(ctx context.Context, w io.Writer) (index uint64, err error) {
	if err := c.Read(ctx, func(Tx) error { return nil }); err != nil {
		return 0, err
	}
	if err := c.damage.err(); err != nil {
		return 0, fmt.Errorf("the catalog is damaged, see modmirror fsck: %w", err)
	}

	meta, r, err := c.Stream(func() {})
	if err != nil {
		return 0, err
	}

	stop := context.AfterFunc(ctx, func() { _ = r.Close() }) // interrupts io.Copy
	_, err = io.Copy(w, r)
	stop()
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return meta.Index, errors.Join(err, r.Close())
}

// Receive writes the output of [Reader.Send] to the new file path, and fsyncs it. The caller must
// fsync the directory and check the rows. If the hash is wrong or the size exceeds limit, Receive
// removes the file. After a crash, a partial file may remain, so path should be a temporary name.
func Receive(path string, r io.Reader, limit int64) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}()

	in := Unsealer{To: f}
	n, err := io.Copy(&in, io.LimitReader(r, limit+streamSealLen+1))
	switch {
	case err != nil:
		return err
	case n > limit+streamSealLen:
		return fmt.Errorf("a catalog of more than %d bytes: %w", limit, artifact.ErrVerification)
	}

	if err := in.Check(); err != nil {
		return fmt.Errorf("the catalog is refused: %w: %w", err, artifact.ErrVerification)
	}
	return f.Sync()
}

// Entry is a committed Raft log entry, in the form used for backups.
type Entry struct {
	Index, Term uint64
	Type        byte      // the entry's raft.LogType
	At          time.Time // when the leader appended it
	Data        []byte
}

// Replay applies entries to a copy of the catalog, in one transaction. It skips entries that were
// already applied.
func (c *DB) Replay(entries []Entry) error {
	logs := make([]*raft.Log, len(entries))
	for i, e := range entries {
		logs[i] = &raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogType(e.Type), Data: e.Data}
	}
	return Safely(recoverAllPanics, func() error { return c.Apply(logs, make([]any, len(logs))) })
}
