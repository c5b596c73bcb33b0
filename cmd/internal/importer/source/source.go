// Package source reads the module versions of another store, for an import. It changes nothing
// there, and verifies nothing. It reads:
//
//   - MODULE/VERSION/{go.mod,source.zip,VERSION.info}: Athens on a disk or in Minio.
//   - MODULE/@v/VERSION.{info,mod,zip}: Athens in a bucket, goproxy, a module cache, or an export
//     of Artifactory.
//   - A bucket in one of these layouts, in place.
//   - A zip of such a directory, or a tar that may be compressed.
//   - A backup of modmirror in any format.
//   - A module proxy over HTTP, listed by the Athens catalog, the Nexus assets, or go.sum files.
//
// Capitals in file names may be escaped ("!a") or not. Versions are yielded one by one, so memory
// does not grow with a directory or a paged listing.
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

// Source is a store of module versions.
type Source interface {
	// Versions yields each version. An error is the last element.
	Versions(ctx context.Context) iter.Seq2[Version, error]
	// Describe returns the kind of store and its number of versions, or -1 if that is unknown.
	Describe() (layout string, versions int)
	Close() error
}

// Version is one module version of a Source.
type Version struct {
	Module   module.Version
	Mod, Zip bool   // the source has this file, or may have it
	Private  bool   // the source knows that the module is private
	ZipSum   string // the signed go.sum hash of the zip, if a private version comes without it
	Err      error  // this part is unreadable; Module.Path may then be a file name
	Files
}

// Files reads the files of one version. The error for a missing file matches [io/fs.ErrNotExist].
type Files interface {
	Read(ctx context.Context, k artifact.Kind) ([]byte, error) // the info or the go.mod
	OpenZip(ctx context.Context) (*Zip, error)
}

// ErrLogin means that a module proxy wants another credential.
var ErrLogin = errors.New("give a valid credential with --from-token-file, or --from-user and --from-password-file")

// Zip is an open zip file.
type Zip struct {
	File
	Size      int64
	temporary bool
}

// File has the bytes of a [Zip].
type File interface {
	artifact.ZipFile
	io.ReadCloser
}

// heldFile is a File in memory.
type heldFile struct{ *bytes.Reader }

func (heldFile) Name() string { return "" }
func (heldFile) Close() error { return nil }

// HoldZip reads a zip of size bytes into memory. It has no file, so [artifact.CheckZip] cannot check it.
func HoldZip(r io.Reader, size int64) (*Zip, error) {
	held := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err := held.ReadFrom(r); err != nil {
		return nil, err
	}
	return &Zip{File: heldFile{bytes.NewReader(held.Bytes())}, Size: size}, nil
}

// Close closes the file, and removes it if it was downloaded.
func (z *Zip) Close() error {
	err := z.File.Close()
	if z.temporary {
		err = errors.Join(err, os.Remove(z.Name()))
	}
	return err
}

// CopyZip returns the bytes of r as a temporary file in dir.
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

// readSmall reads an info or a go.mod.
func readSmall(r io.Reader, k artifact.Kind) ([]byte, error) {
	b, err := bounded.ReadAll(r, k.Limit())
	if bounded.IsTooLarge(err) {
		return nil, tooLarge(k)
	}
	return b, err
}

func tooLarge(k artifact.Kind) error {
	return fmt.Errorf("the .%s is larger than %d MiB: %w", k, k.Limit()>>20, artifact.ErrRefused)
}

// unescape undoes URL escaping and "!" escaping. No module path or version contains "%" or "!".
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

// cutFileName splits the name of a go.mod or zip in a directory @v.
func cutFileName(name string) (stem, ext string, ok bool) {
	ext = path.Ext(name)
	stem = strings.TrimSuffix(name, ext)
	return stem, ext, (ext == ".mod" || ext == ".zip") && isVersion(unescape(stem))
}
