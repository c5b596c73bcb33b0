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
	if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
		return nil, true, fmt.Errorf("the keys in --identity do not match; %w", ErrKey)
	}
	return bufio.NewReader(plain), true, err
}

// IsFile reports whether name is a file that begins like a bundle. Any error that it returns
// matches [ErrKey]; other failures are reported as false.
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

	head, _ := in.Peek(blockSize + len(magic))
	return isBundleStart(head), nil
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

// OpenFile opens the named bundle file, and decrypts it with keys if necessary. It creates
// temporary files in tempDir for the bundle's index and for the decrypted archive. The caller must
// call cleanup, which closes the bundle and removes those files.
func OpenFile(
	ctx context.Context, name string, keys []age.Identity, tempDir string,
) (_ *Bundle, cleanup func(), _ error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, nil, err
	}
	// The file is read-only, so an error from Close does not matter.
	closeFile := func() { _ = f.Close() }

	in, encrypted, err := plaintext(f, keys)
	if err != nil {
		closeFile()
		return nil, nil, err
	}
	if encrypted {
		defer closeFile()
		return openDecrypted(ctx, in, tempDir)
	}
	return openArchive(ctx, f, closeFile, tempDir)
}

// openDecrypted copies a decrypted stream to a temporary file, and opens the copy. The copy is
// needed because a [Bundle] reads its files in any order.
func openDecrypted(ctx context.Context, plain io.Reader, tempDir string) (_ *Bundle, cleanup func(), _ error) {
	temp, err := os.CreateTemp(tempDir, "*.tar")
	if err != nil {
		return nil, nil, err
	}
	removeTemp := func() {
		// Errors do not matter here, because the whole temporary directory is removed later.
		_ = temp.Close()
		_ = os.Remove(temp.Name())
	}

	damageErr, err := decrypt(ctx, temp, plain)
	if err != nil {
		removeTemp()
		return nil, nil, err
	}

	b, cleanup, err := openArchive(ctx, temp, removeTemp, tempDir)
	if err != nil {
		return nil, nil, err
	}
	if damageErr != nil {
		b.DamageErr = damageErr
	}
	return b, cleanup, nil
}

// openArchive indexes the unencrypted tar file f. If it fails, it calls closeFile. Otherwise, the
// returned cleanup function does.
func openArchive(
	ctx context.Context, f *os.File, closeFile func(), tempDir string,
) (_ *Bundle, cleanup func(), _ error) {
	index := NewIndex(tempDir)
	cleanup = func() {
		index.Close()
		closeFile()
	}

	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		cleanup()
		return nil, nil, err
	}
	b, err := Read(ctx, f, size, index)
	if err != nil {
		cleanup()
		return nil, nil, err
	}
	return b, cleanup, nil
}

// decrypt copies the decrypted stream to a file. If the ciphertext is damaged, the data up to that
// point is still valid, and the decryption error is returned as damageErr rather than as err.
func decrypt(ctx context.Context, to *os.File, plain io.Reader) (damageErr, err error) {
	const chunkSize = 16 << 20 // bytes to copy between checks of ctx
	for ctx.Err() == nil {
		_, err := io.CopyN(to, plain, chunkSize)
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
