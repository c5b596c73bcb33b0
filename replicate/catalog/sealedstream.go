package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
)

// A catalog is sent as a format byte, the file, and the SHA-256 of both. We call this framing the
// seal. It is needed because TCP's checksum misses one in tens of thousands of damaged
// packets, and listings, members and counters have no other integrity check.
const (
	streamFormat  = 1
	streamSealLen = 1 + sha256.Size // bytes that the seal adds
)

func sealStream(w io.Writer, file io.WriterTo) error {
	sum := sha256.New()
	both := io.MultiWriter(w, sum)
	if _, err := both.Write([]byte{streamFormat}); err != nil {
		return err
	}
	if _, err := file.WriteTo(both); err != nil {
		return err
	}

	fault.Point(fault.SnapshotSend)
	_, err := w.Write(sum.Sum(nil))
	return err
}

// Unsealer strips the format byte and trailing SHA-256 from a received catalog. The file must not
// be used until Check returns nil.
type Unsealer struct {
	To io.Writer // receives the file
	// sum is the running hash of everything received, except for the bytes in tail. It is nil until
	// the first byte arrives.
	sum  hash.Hash
	tail []byte // the last bytes received, held back because they may be the SHA-256
}

// Write implements [io.Writer].
func (u *Unsealer) Write(p []byte) (int, error) {
	n := len(p)
	if u.sum == nil && n > 0 {
		if p[0] != streamFormat {
			return 0, fmt.Errorf("snapshot in format %d, this node reads format %d: run the same version of modmirror on all nodes: %w",
				p[0], streamFormat, artifact.ErrVerification)
		}
		u.sum = sha256.New()
		u.sum.Write(p[:1])
		p = p[1:]
	}

	u.tail = append(u.tail, p...)
	if excess := len(u.tail) - sha256.Size; excess > 0 {
		u.sum.Write(u.tail[:excess])
		if _, err := u.To.Write(u.tail[:excess]); err != nil {
			return 0, err
		}
		u.tail = append(u.tail[:0], u.tail[excess:]...)
	}
	return n, nil
}

// Check returns an error unless the file is complete and matches its seal.
func (u *Unsealer) Check() error {
	if u.sum == nil || !bytes.Equal(u.tail, u.sum.Sum(nil)) {
		return errors.New("truncated, or not the bytes that were sent: its SHA-256 does not match")
	}
	return nil
}
