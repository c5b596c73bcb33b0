package textfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/units"
)

// MaxSize is the usual limit in bytes: ample for settings, tokens, keys and bundles of certificates.
const MaxSize = 4 << 20

// ErrTooLarge means that a file exceeds the limit of [Read].
var ErrTooLarge = errors.New("the file is too large")

// Read returns a text file of at most limit bytes as UTF-8, without a byte-order mark. The file may
// be a pipe. Errors are of type [*fs.PathError], and never quote the contents.
//
// Contents that pass [CheckEncoding] but not [Decode] are returned unchanged, because formats such as
// PEM and netrc tolerate stray bytes. The parser of a strict format calls Decode for the error.
func Read(name string, limit int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	return ReadStream(name, f, limit)
}

// ReadStream is like [Read], for a stream such as standard input. Errors use the name.
func ReadStream(name string, r io.Reader, limit int64) ([]byte, error) {
	data, err := bounded.ReadAll(r, limit)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if bounded.IsTooLarge(err) {
		err = fmt.Errorf("%w: it has more than %s", ErrTooLarge, units.FormatSize(limit))
	}
	if err == nil {
		err = CheckEncoding(data)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: name, Err: err}
	}

	if text, err := Decode(data); err == nil {
		return []byte(text), nil
	}
	return data, nil
}
