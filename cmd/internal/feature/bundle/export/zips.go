package export

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/base/printable"
)

// zipStream reads the response of [Server.Zips]. If the response is interrupted, it requests the
// remaining zips again and skips the bytes it has already read. This is safe because a stored zip
// never changes, and the caller checks its digest.
type zipStream struct {
	ctx  context.Context
	node node
	// versions lists the unfinished zips of the current batch, starting with the one being read.
	versions  []module.Version
	nextBatch func() ([]module.Version, bool) // returns the next batch
	begun     bool                            // true once next has been called
	offset    int64                           // bytes of the current zip that were read

	body io.Closer // the current response body, or nil
	in   *bufio.Reader
	// inZipData is true if the reader is past the zip's header line and positioned at offset.
	inZipData bool
}

// zipBatches yields the module versions of all zips in files, in batches small enough for one
// request.
func zipBatches(files iter.Seq[file]) iter.Seq[[]module.Version] {
	return func(yield func([]module.Version) bool) {
		var batch []module.Version
		for f := range files {
			if f.Offset != onNode {
				continue
			}

			place, _ := bundle.ParseName(f.Name, nil) // cannot fail: the name came from Place.Name
			batch = append(batch, place.Module)
			if len(batch) == batchSize {
				if !yield(batch) {
					return
				}
				batch = nil
			}
		}
		yield(batch)
	}
}

// next advances to the next zip, and returns a reader for it. The caller must not read past the end
// of that zip.
func (z *zipStream) next() io.Reader {
	if z.begun {
		z.versions = z.versions[1:]
	}
	if len(z.versions) == 0 {
		z.close()
		z.versions, _ = z.nextBatch() // if no batch is left, the next Read fails
	}

	z.begun = true
	z.offset = 0
	z.inZipData = false
	return z
}

func (z *zipStream) Read(p []byte) (n int, err error) {
	err = z.node.conn.Host.Do(z.ctx, bundle.ExportZips.Path, func(context.Context) error {
		if n, err = z.readOnce(p); err != nil {
			z.close()
		}
		return err
	})
	z.offset += int64(n)
	return n, err
}

func (z *zipStream) readOnce(p []byte) (int, error) {
	if z.body == nil {
		if err := z.open(); err != nil {
			return 0, err
		}
	}
	if !z.inZipData {
		if err := z.seekToData(); err != nil {
			return 0, err
		}
	}

	n, err := z.in.Read(p)
	// If data arrived together with an error, return the data. The next call will fail again.
	if n == 0 && err != nil {
		return 0, truncationError(err)
	}
	return n, nil
}

func (z *zipStream) open() error {
	question, err := json.Marshal(z.versions)
	if err != nil {
		return err
	}

	body, err := z.node.stream(z.ctx, http.MethodPost, bundle.ExportZips.Path, bytes.NewReader(question))
	if err != nil {
		return err
	}
	z.body = body
	z.in = bufio.NewReaderSize(body, 64<<10)
	return nil
}

// seekToData reads the header line of the current zip, and skips the bytes that were already
// delivered. The line is empty if the zip follows. Otherwise, it says why the node cannot send the
// zip.
func (z *zipStream) seekToData() error {
	reason, err := z.in.ReadSlice('\n')
	if err != nil {
		return truncationError(err)
	}
	reason = bytes.TrimSpace(reason)
	if len(reason) > 0 {
		err := fmt.Errorf("the mirror no longer serves it: %s", printable.Text(string(reason)))
		var a answer
		if err := json.NewDecoder(z.in).Decode(&a); err != nil {
			return truncationError(err)
		}
		return a.markRetryable(err)
	}

	if _, err := io.CopyN(io.Discard, z.in, z.offset); err != nil {
		return truncationError(err)
	}
	z.inZipData = true
	return nil
}

func (z *zipStream) close() {
	if z.body != nil {
		z.body.Close()
	}
	z.body = nil
	z.inZipData = false
}
