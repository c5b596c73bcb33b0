// Package bulk is the wire format of bulk transfers. Package transfer writes and reads the blobs,
// and package cluster carries the requests.
//
// A bulk transfer moves many blobs between nodes in one request. The request contains 40 bytes per
// blob: its SHA-256, and its size as a big-endian uint64. The response contains one part per blob,
// in order:
//
//	01 00000000000003e8 <1000 bytes>   the size and the bytes
//	00                                 the sender does not have the blob
//	02                                 the sender cannot send it now
//
// The receiver does not trust the sender. A wrong size aborts the transfer, and package gate
// verifies the content of each blob.
package bulk

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"modmirror/mirror/artifact"
)

// MaxBlobs is the maximum number of blobs in one request.
const MaxBlobs = 512

// refLen is the number of bytes for each blob in a request.
const refLen = len(artifact.Digest{}) + 8

// In a bulk response, each requested blob is introduced by one of these status bytes.
const (
	Absent  = 0
	present = 1
	Later   = 2
)

// AppendRequest appends to b the encoded request for a bulk transfer of the given blobs.
func AppendRequest(b []byte, refs []artifact.Ref) []byte {
	for _, r := range refs {
		b = append(b, r.Digest[:]...)
		b = binary.BigEndian.AppendUint64(b, uint64(r.Size))
	}
	return b
}

// ParseRequest decodes a request written by [AppendRequest]. Its errors match
// [artifact.ErrMalformed].
func ParseRequest(b []byte) ([]artifact.Ref, error) {
	if len(b) == 0 || len(b)%refLen != 0 || len(b) > MaxBlobs*refLen {
		return nil, fmt.Errorf("%d bytes do not name 1 to %d blobs: %w", len(b), MaxBlobs, artifact.ErrMalformed)
	}

	refs := make([]artifact.Ref, 0, len(b)/refLen)
	for ; len(b) > 0; b = b[refLen:] {
		size := binary.BigEndian.Uint64(b[sha256.Size:])
		if size > artifact.MaxZip {
			return nil, fmt.Errorf("a blob of %d bytes: %w", size, artifact.ErrMalformed)
		}
		refs = append(refs, artifact.Ref{Digest: artifact.Digest(b[:sha256.Size]), Size: int64(size)})
	}

	return refs, nil
}

// AppendPart appends the header that precedes the content of blob r in a bulk response.
func AppendPart(b []byte, r artifact.Ref) []byte {
	return binary.BigEndian.AppendUint64(append(b, present), uint64(r.Size))
}

// ErrNotNow means that a peer may have a blob, but cannot send it now.
var ErrNotNow = fmt.Errorf("the peer cannot send it now: %w", artifact.ErrUnavailable)

// ReadResponse reads the response to a request for refs. For each blob it calls the take function
// with either the content or the reason why it was not sent. The function need not read the whole
// body. If it returns an error, the transfer stops. All other errors match artifact.ErrUnavailable,
// and also artifact.ErrMalformed if the format is wrong.
func ReadResponse(r io.Reader, refs []artifact.Ref, take func(i int, body io.Reader, absentErr error) error) error {
	for i, ref := range refs {
		var head [1 + 8]byte // the status byte and the size
		if _, err := io.ReadFull(r, head[:1]); err != nil {
			return cutShort(i, len(refs), err)
		}

		var err error
		switch head[0] {
		case Absent:
			err = take(i, nil, fmt.Errorf("the peer does not have %v: %w", ref, fs.ErrNotExist))
		case Later:
			err = take(i, nil, ErrNotNow)
		case present:
			if _, err := io.ReadFull(r, head[1:]); err != nil {
				return cutShort(i, len(refs), err)
			}
			if size := binary.BigEndian.Uint64(head[1:]); size != uint64(ref.Size) {
				return fmt.Errorf("part %d of %d has %d bytes, but the request was for %v: %w: %w",
					i+1, len(refs), size, ref, artifact.ErrMalformed, artifact.ErrUnavailable)
			}

			body := &io.LimitedReader{R: r, N: ref.Size}
			if err := take(i, body, nil); err != nil {
				return err
			}
			if _, err := io.Copy(io.Discard, body); err != nil || body.N > 0 {
				return cutShort(i, len(refs), err)
			}
		default:
			return fmt.Errorf("part %d of %d begins with %#x: %w: %w",
				i+1, len(refs), head[0], artifact.ErrMalformed, artifact.ErrUnavailable)
		}
		if err != nil {
			return err
		}
	}

	if n, _ := io.ReadFull(r, make([]byte, 1)); n > 0 {
		return fmt.Errorf("trailing data after the last of %d parts: %w: %w",
			len(refs), artifact.ErrMalformed, artifact.ErrUnavailable)
	}
	return nil
}

// cutShort returns the error for a bulk response that was truncated. The part argument is the index
// of the blob that was being read.
func cutShort(part, parts int, err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("part %d of %d: %w: %w", part+1, parts, err, artifact.ErrUnavailable)
}

// Result is the result of one bulk transfer.
type Result struct {
	Stored int   // the number of blobs stored
	Absent []int // indexes of the requested blobs that the peer lacks
}
