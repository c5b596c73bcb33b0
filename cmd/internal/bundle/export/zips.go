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

	"modmirror/cmd/internal/bundle"
	"modmirror/mirror/artifact"
)

// zipStream reads the answer of [Server.Zips]. If that breaks off, it asks for the remaining zips,
// and skips the bytes that it has. A stored zip never changes, and the caller checks its digest.
type zipStream struct {
	ctx      context.Context
	node     node
	versions []module.Version                // the current zip, and those after it in its group
	more     func() ([]module.Version, bool) // returns the next group
	begun    bool                            // next was called
	offset   int64                           // bytes of the current zip that were read

	body   io.Closer // nil: no answer is open
	in     *bufio.Reader
	inside bool // the reader has passed the line before the zip, and stands at offset
}

// zipGroups yields the versions of the zips among files, in groups for one request.
func zipGroups(files iter.Seq[file]) iter.Seq[[]module.Version] {
	return func(yield func([]module.Version) bool) {
		var group []module.Version
		for f := range files {
			if f.Offset != onNode {
				continue
			}

			place, _ := bundle.ParseName(f.Name, nil) // the name was made from a place
			group = append(group, place.Module)
			if len(group) == questionSize {
				if !yield(group) {
					return
				}
				group = nil
			}
		}
		yield(group)
	}
}

// next returns the stream at the start of the next zip. The caller reads no further than its end.
func (z *zipStream) next() io.Reader {
	if z.begun {
		z.versions = z.versions[1:]
	}
	if len(z.versions) == 0 {
		z.close()
		z.versions, _ = z.more() // without a group, Read fails
	}

	z.begun, z.offset, z.inside = true, 0, false
	return z
}

func (z *zipStream) Read(p []byte) (n int, err error) {
	err = z.node.conn.Host.Do(z.ctx, "/zips", func(context.Context) error {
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
	if !z.inside {
		if err := z.enter(); err != nil {
			return 0, err
		}
	}

	n, err := z.in.Read(p)
	if n == 0 && err != nil { // after some bytes, the next call meets the error again
		return 0, brokeOff(err)
	}
	return n, nil
}

func (z *zipStream) open() error {
	question, err := json.Marshal(z.versions)
	if err != nil {
		return err
	}

	body, err := z.node.stream(z.ctx, http.MethodPost, "/zips", bytes.NewReader(question))
	if err != nil {
		return err
	}
	z.body, z.in = body, bufio.NewReaderSize(body, 64<<10)
	return nil
}

// enter moves from the line before the current zip to its offset.
func (z *zipStream) enter() error {
	reason, err := z.in.ReadSlice('\n')
	if err != nil {
		return brokeOff(err)
	}
	reason = bytes.TrimSpace(reason)
	if len(reason) > 0 {
		err := fmt.Errorf("the mirror no longer serves it: %s", artifact.PlainText(string(reason)))
		var a answer
		_ = json.NewDecoder(z.in).Decode(&a) // older releases send only the reason
		return a.mark(err)
	}

	if _, err := io.CopyN(io.Discard, z.in, z.offset); err != nil {
		return brokeOff(err)
	}
	z.inside = true
	return nil
}

func (z *zipStream) close() {
	if z.body != nil {
		z.body.Close()
	}
	z.body, z.inside = nil, false
}
