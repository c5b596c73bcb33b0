package export

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/base/disk"
)

// partName returns the file name for one part of a bundle. For example, out.tar becomes
// out-01of12.tar.
func partName(name string, part, parts int) string {
	if parts == 1 {
		return name
	}
	ext := filepath.Ext(name)
	if strings.HasSuffix(name, ".tar"+ext) {
		ext = ".tar" + ext
	}
	return fmt.Sprintf("%s-%0*dof%d%s", strings.TrimSuffix(name, ext), len(strconv.Itoa(parts)), part, parts, ext)
}

// CheckFile returns an error if the output file already exists, or its directory does not.
func CheckFile(name string) error {
	if _, err := os.Stat(filepath.Dir(name)); err != nil {
		return err
	}
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists; the first argument names the new file", name)
	}
	return nil
}

// write writes all parts of the bundle under temporary names, records the export in the audit log,
// and then gives the parts their final names.
func (r *run) write(ctx context.Context, l *layout) error {
	c := bundle.Contents{
		ID:        r.report.ID,
		Created:   time.Now().UTC().Truncate(time.Second),
		Parts:     len(l.parts),
		Since:     r.Since,
		Databases: l.databases,
	}
	for i := range l.parts {
		r.report.Files = append(r.report.Files, partName(r.File, i+1, c.Parts))
		if err := CheckFile(r.report.Files[i]); err != nil {
			return err
		}
	}

	temporary := make([]string, c.Parts)
	for i, name := range r.report.Files {
		f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*.partial")
		if err != nil {
			return err
		}
		defer os.Remove(f.Name())

		c.Part = i + 1
		temporary[i] = f.Name()
		err = r.writePart(ctx, f, c, l.filesOf(i))
		// The error is ignored, because the size is used only in the report.
		size, _ := f.Seek(0, io.SeekCurrent)
		if err := errors.Join(err, l.files.Err(), f.Close()); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
		r.report.Bytes += size
	}

	audit := bundle.ExportRecord(client.Actor(), c, r.report.Versions, r.Private)
	if _, err := client.Retry(ctx, r.Conn.Host, r.node, bundle.RecordExport, audit); err != nil {
		return fmt.Errorf("record the export in the audit log: %w", err)
	}

	for i, name := range r.report.Files {
		if err := os.Rename(temporary[i], name); err != nil {
			return err
		}
	}
	return disk.SyncDir(filepath.Dir(r.File))
}

func (r *run) writePart(ctx context.Context, f *os.File, c bundle.Contents, files iter.Seq[file]) error {
	text, err := r.spool.addContents(c, files)
	if err != nil {
		return err
	}
	signature, err := r.node.sign(ctx, r.spool.open(text))
	if err != nil {
		return fmt.Errorf("sign the list of contents: %w", err)
	}

	more, stop := iter.Pull(zipBatches(files))
	defer stop()
	zips := &zipStream{ctx: ctx, node: r.node, nextBatch: more}
	defer zips.close()

	signed := bundle.Signed{Created: c.Created, Text: r.spool.open(text), Signature: signature, Files: files}
	return r.writeDurably(f, func(w io.Writer) error {
		return bundle.Write(w, signed, func(next file) (io.Reader, error) {
			if next.Offset == onNode {
				return zips.next(), nil
			}
			return r.spool.open(next), context.Cause(ctx)
		})
	})
}

// writeDurably calls write to fill f, encrypting the data if requested, and then syncs f to disk.
func (r *run) writeDurably(f *os.File, write func(io.Writer) error) error {
	buffered := bufio.NewWriterSize(f, 1<<20)
	if err := r.writeEncrypted(buffered, write); err != nil {
		return err
	}

	if err := buffered.Flush(); err != nil {
		return err
	}
	return f.Sync()
}

// writeEncrypted calls write with a writer that encrypts to w. If no recipients are configured, it
// passes w unchanged.
func (r *run) writeEncrypted(w io.Writer, write func(io.Writer) error) error {
	if r.Recipients == nil {
		return write(w)
	}

	sealed, err := r.Recipients.Encrypt(w)
	if err != nil {
		return err
	}
	if err := write(sealed); err != nil {
		return err
	}
	return sealed.Close()
}
