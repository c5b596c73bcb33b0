package bundle

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"filippo.io/age"
)

// ErrKey means that a file is encrypted, and none of the private keys can decrypt it.
var ErrKey = errors.New("it is encrypted: pass the private key with --identity FILE")

const ageMagic = "age-encryption.org/"

// plaintext returns the content of f, and whether it had to be decrypted.
func plaintext(f *os.File, keys []age.Identity) (_ *bufio.Reader, encrypted bool, _ error) {
	in := bufio.NewReader(f)
	// The error from Peek can be ignored, because the next read will run into it again.
	if head, _ := in.Peek(len(ageMagic)); string(head) != ageMagic {
		return in, false, nil
	}

	if len(keys) == 0 {
		return nil, true, ErrKey
	}
	plain, err := age.Decrypt(in, keys...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, true, fmt.Errorf("the keys of --identity do not fit; %w", ErrKey)
	}
	return bufio.NewReader(plain), true, err
}

// IsFile reports whether name is a file that begins like a bundle. The only error is [ErrKey].
func IsFile(name string, keys []age.Identity) (bool, error) {
	if fi, err := os.Stat(name); err != nil || !fi.Mode().IsRegular() {
		return false, nil
	}
	f, err := os.Open(name)
	if err != nil {
		// Leave the error to the caller, which will next try to open the file as another kind of
		// import source.
		return false, nil
	}
	defer f.Close()

	in, _, err := plaintext(f, keys)
	if errors.Is(err, ErrKey) {
		return false, err
	}
	if err != nil {
		return false, nil
	}

	head, _ := in.Peek(block + len(magic))
	return begins(head), nil
}

// ReadHeader reads only the header of a bundle's CONTENTS file.
func ReadHeader(name string, keys []age.Identity) (c Contents, err error) {
	f, err := os.Open(name)
	if err != nil {
		return c, err
	}
	defer f.Close()

	in, _, err := plaintext(f, keys)
	if err != nil {
		return c, err
	}

	t := tar.NewReader(in)
	err = readEntry(t, ContentsName, MaxContents, func() error {
		start, err := io.ReadAll(io.LimitReader(t, maxHeader))
		if err == nil {
			_, err = c.parseHeader(start)
		}
		return err
	})
	return c, err
}

// OpenFile opens a bundle. It keeps the index, and any decrypted copy, in the directory work.
func OpenFile(ctx context.Context, name string, keys []age.Identity, work string) (_ *Bundle, close func(), err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, nil, err
	}
	// The file is read-only, so an error from Close does not matter.
	data, close := f, func() { _ = f.Close() }

	in, encrypted, err := plaintext(f, keys)
	var cut error
	if err == nil && encrypted {
		defer f.Close()
		if data, err = os.CreateTemp(work, "*.tar"); err != nil {
			return nil, nil, err
		}
		// Errors do not matter here, because the whole work directory is removed later.
		close = func() { _, _ = data.Close(), os.Remove(data.Name()) }
		cut, err = decrypt(ctx, data, in)
	}

	index, closeData := NewIndex(work), close
	close = func() { index.Close(); closeData() }

	var size int64
	if err == nil {
		size, err = data.Seek(0, io.SeekEnd)
	}
	var b *Bundle
	if err == nil {
		b, err = Read(ctx, data, size, index)
	}
	if err != nil {
		close()
		return nil, nil, err
	}

	if cut != nil {
		b.Cut = cut
	}
	return b, close, nil
}

// decrypt copies the decrypted stream to a file. If the ciphertext is damaged, the data up to that
// point is still valid, and the decryption error is returned as cut rather than as err.
func decrypt(ctx context.Context, to *os.File, plain io.Reader) (cut, err error) {
	for ctx.Err() == nil {
		_, err := io.CopyN(to, plain, 16<<20)
		if e, ok := errors.AsType[*fs.PathError](err); ok && e.Path == to.Name() {
			return nil, fmt.Errorf("decrypt: %w; if the disk is full, name another directory with --temp-dir", err)
		}
		if err == io.EOF {
			return nil, nil
		}
		if err != nil {
			return err, nil
		}
	}
	return nil, context.Cause(ctx)
}
