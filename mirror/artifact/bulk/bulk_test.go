package bulk

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"modmirror/mirror/artifact"
)

// FuzzBulk reads arbitrary requests and answers.
func FuzzBulk(f *testing.F) {
	one, two := []byte("one"), []byte("twotwo")
	refs := []artifact.Ref{artifact.RefOf(one), artifact.RefOf(two)}
	f.Add(AppendRequest(nil, refs), append(append(append(AppendPart(nil, refs[0]), one...), AppendPart(nil, refs[1])...), two...))
	f.Add([]byte{}, []byte{Absent, Later})
	f.Add(make([]byte, refLen), []byte{present, 0, 0, 0, 0, 0, 0, 0, 3, 'a'})
	f.Fuzz(func(t *testing.T, request, answer []byte) {
		if got, err := ParseRequest(request); err == nil {
			if !bytes.Equal(AppendRequest(nil, got), request) || len(got) > MaxBlobs {
				t.Errorf("ParseRequest(%x) = %v", request, got)
			}
		} else if !errors.Is(err, artifact.ErrMalformed) {
			t.Error(err)
		}
		next := 0
		err := ReadResponse(iotest.OneByteReader(bytes.NewReader(answer)), refs, func(i int, body io.Reader, absent error) error {
			if i != next || (body == nil) == (absent == nil) {
				t.Errorf("part %d after %d, %v", i, next, absent)
			}
			next++
			if body != nil && i == 0 { // the other body stays unread
				if b, err := io.ReadAll(body); err != nil || int64(len(b)) > refs[i].Size {
					t.Errorf("part %d has %d bytes, %v", i, len(b), err)
				}
			}
			return nil
		})
		if err == nil && next != len(refs) || err != nil && !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("%d parts, %v", next, err)
		}
	})
}
