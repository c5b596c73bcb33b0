// Package source reads the module versions of another store so that they can be imported. It
// neither modifies nor verifies them. It supports:
//
//   - A directory with the layout MODULE/VERSION/{go.mod,source.zip,VERSION.info}, as used by
//     Athens on a disk or in Minio.
//   - A directory with the layout MODULE/@v/VERSION.{info,mod,zip}, as used by Athens in a bucket,
//     goproxy, the module cache, and Artifactory exports.
//   - A bucket in either layout, which is read directly.
//   - A zip or tar archive of such a directory. The tar file may be compressed.
//   - A modmirror backup in any format, or the data directory of a stopped node.
//   - A module proxy over HTTP. Its versions are listed using the Athens catalog, the Nexus assets
//     API, or go.sum files.
//
// Uppercase letters in file names may or may not be escaped, as in "!a". Versions are yielded one
// at a time, so memory use does not grow with the size of a directory or a paginated listing.
package source

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"os"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
)

// Source is a store from which module versions can be imported.
type Source interface {
	// Versions yields each version in the store. The sequence ends after the first error.
	Versions(ctx context.Context) iter.Seq2[Version, error]
	// Describe returns the kind of store and its number of versions, or -1 if that is unknown.
	Describe() (layout string, versions int)
	Close() error
}

// unknownCount is the number of versions that Describe returns if it has not counted them.
const unknownCount = -1

// Version is one module version of a Source.
type Version struct {
	Module module.Version
	// Mod and Zip indicate whether the source is expected to have the go.mod file and the zip.
	// Either may still turn out to be missing when it is read.
	Mod, Zip bool
	// Private is true if the source itself records the module as private.
	Private bool
	// ZipSum is the signed go.sum hash of the zip. It is set only for a private version whose zip
	// is not included in the source.
	ZipSum string
	// Provenance is set if the source is a mirror to which a client has uploaded the version.
	Provenance *artifact.Provenance
	// Err is set if part of the source could not be read. In that case Module.Path may be the name
	// of the unreadable file instead of a module path.
	Err error
	Files
}

// Files reads the files of one version. The error for a missing file matches [io/fs.ErrNotExist].
type Files interface {
	// Read returns the contents of the .info or go.mod file, depending on k.
	Read(ctx context.Context, k artifact.Kind) ([]byte, error)
	OpenZip(ctx context.Context) (*Zip, error)
}

// ErrLogin means that a module proxy rejected a request because the credential was missing or
// invalid.
var ErrLogin = errors.New("give a valid credential with --from-token-file, or --from-user and --from-password-file")

// Zip is an open zip file.
type Zip struct {
	File
	Size      int64
	temporary bool
}

// File provides the contents of a [Zip], from disk or from memory.
type File interface {
	artifact.ZipFile
	io.ReadCloser
}

// memoryFile is an in-memory implementation of [File].
type memoryFile struct{ *bytes.Reader }

func (memoryFile) Name() string { return "" }
func (memoryFile) Close() error { return nil }

// HoldZip reads a zip of the given size into memory. The result cannot be passed to
// [artifact.CheckZip], which needs a file on disk.
func HoldZip(r io.Reader, size int64) (*Zip, error) {
	buf := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err := buf.ReadFrom(r); err != nil {
		return nil, err
	}
	return &Zip{File: memoryFile{bytes.NewReader(buf.Bytes())}, Size: size}, nil
}

// Close closes the file, and removes it if it is a temporary copy.
func (z *Zip) Close() error {
	err := z.File.Close()
	if z.temporary {
		err = errors.Join(err, os.Remove(z.Name()))
	}
	return err
}

// CopyZip copies a zip from r to a temporary file in dir, and returns the open file.
func CopyZip(dir string, r io.Reader) (*Zip, error) {
	return downloadZip(dir, func(save func(io.Reader) error) error { return save(r) })
}

// downloadZip downloads a zip to a temporary file in dir. The get function passes the body to its
// callback, and may do so again to retry; each call overwrites the file.
func downloadZip(dir string, get func(save func(io.Reader) error) error) (*Zip, error) {
	f, err := os.CreateTemp(dir, "*.zip")
	if err != nil {
		return nil, artifact.NotAbsent(err)
	}

	z := &Zip{File: f, temporary: true}
	err = get(func(r io.Reader) (err error) {
		if z.Size > 0 {
			if _, err := f.Seek(0, io.SeekStart); err != nil {
				return err
			}
			if err := f.Truncate(0); err != nil {
				return err
			}
		}

		z.Size, err = io.Copy(f, io.LimitReader(r, artifact.MaxZip+1))
		if z.Size > artifact.MaxZip {
			return tooLarge(artifact.Zip)
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, z.Close())
	}
	return z, nil
}

// readSmall reads a .info or go.mod file, and fails if it exceeds the size limit for its kind.
func readSmall(r io.Reader, k artifact.Kind) ([]byte, error) {
	b, err := bounded.ReadAll(r, k.Limit())
	if bounded.IsTooLarge(err) {
		return nil, tooLarge(k)
	}
	return b, err
}

func tooLarge(k artifact.Kind) error {
	return fmt.Errorf("the .%s is larger than %d MiB: %w", k, k.Limit()>>20, artifact.ErrVerification)
}

// unescape undoes URL escaping and "!" escaping. It is safe to call on a name that was never
// escaped, because no module path or version contains "%" or "!".
func unescape(s string) string {
	if u, err := url.PathUnescape(s); err == nil {
		s = u
	}

	parts := strings.Split(s, "!")
	for i, p := range parts {
		if i > 0 && p != "" {
			parts[i] = strings.ToUpper(p[:1]) + p[1:]
		}
	}
	return strings.Join(parts, "")
}

func isVersion(s string) bool { return s != "" && module.CanonicalVersion(s) == s }

// cutFileName splits a file name such as "v1.2.3.zip" into its version and extension. It reports
// whether the name has the form VERSION.mod or VERSION.zip.
func cutFileName(name string) (stem, ext string, ok bool) {
	ext = path.Ext(name)
	stem = strings.TrimSuffix(name, ext)
	return stem, ext, (ext == ".mod" || ext == ".zip") && isVersion(unescape(stem))
}
