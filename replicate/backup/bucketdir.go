package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// bucketDir is a backup directory stored under a bucket prefix. It checks the result of each write
// and each delete, because a faulty server may report success and do nothing.
type bucketDir struct {
	store bucket.Store

	// These fields are set only while a backup is written.
	lock *bucketLock
	temp string // local directory in which files are staged for upload
}

func (d bucketDir) String() string { return d.store.String() }

// isPlainName reports whether name cannot escape its directory, either as a path or in a URL.
func isPlainName(name string) bool {
	return fs.ValidPath(name) && filepath.IsLocal(name) && !strings.Contains(name, `\`)
}

func checkName(name string) error {
	if !isPlainName(name) {
		return fmt.Errorf("%q is not the name of a file in a backup: %w", name, artifact.ErrVerification)
	}
	return nil
}

// listDir yields the objects below dir, with names relative to dir. It skips names that would
// escape dir, and the empty objects that some tools write for folders.
func (d bucketDir) listDir(ctx context.Context, dir string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		for o, err := range d.store.List(ctx, dir+"/", "") {
			var inside bool
			o.Name, inside = strings.CutPrefix(o.Name, dir+"/")
			if err == nil && (!inside || !isPlainName(o.Name)) {
				continue
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

func (d bucketDir) open(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	body, _, err := d.store.Get(ctx, name)
	return body, err
}

func (d bucketDir) size(ctx context.Context, name string) (int64, error) {
	if err := checkName(name); err != nil {
		return 0, err
	}
	o, err := d.store.Stat(ctx, name)
	return o.Size, err
}

func (d bucketDir) entries(ctx context.Context, dir string) (names []string, err error) {
	for o, err := range d.listDir(ctx, dir) {
		if err != nil {
			return nil, err
		}
		if !strings.Contains(o.Name, "/") {
			names = append(names, o.Name)
		}
	}
	return names, nil
}

// generationNames returns the names of the complete backups in d: those with a [Manifest] file,
// which is written last.
func (d bucketDir) generationNames(ctx context.Context) ([]string, error) {
	return d.generationsWith(ctx, manifestName)
}

// unfinished returns the names of the backups in d that were begun but not completed: they have a
// catalog but no [Manifest] file.
func (d bucketDir) unfinished(ctx context.Context) ([]string, error) {
	begun, err := d.generationsWith(ctx, catalog.Name)
	if err != nil {
		return nil, err
	}
	complete, err := d.generationNames(ctx)
	if err != nil {
		return nil, err
	}
	stays := func(name string) bool { return slices.Contains(complete, name) || !isGenerationName(name) }
	return slices.DeleteFunc(begun, stays), nil
}

func (d bucketDir) generationsWith(ctx context.Context, file string) (names []string, err error) {
	for o, err := range d.listDir(ctx, generationsDir) {
		if err != nil {
			return nil, err
		}
		if name, rest, _ := strings.Cut(o.Name, "/"); rest == file && !strings.HasPrefix(name, stagingPrefix) {
			names = append(names, name)
		}
	}
	return names, nil
}

// create writes the file to the local disk first, because the size must be known before the upload
// starts.
func (d bucketDir) create(ctx context.Context, name string, write func(io.Writer) error) (Sum, error) {
	f, err := os.CreateTemp(d.temp, "upload-")
	if err != nil {
		return Sum{}, err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(write(f), f.Close()); err != nil {
		return Sum{}, err
	}

	sum, err := sumOf(ctx, f.Name())
	if err != nil {
		return Sum{}, err
	}
	return sum, d.putFile(ctx, name, f.Name(), sum)
}

func (d bucketDir) replace(ctx context.Context, name string, data []byte) error {
	if err := d.lock.check(ctx); err != nil {
		return err
	}
	return d.put(ctx, name, bytes.NewReader(data), sumOfRef(artifact.RefOf(data)))
}

func sumOfRef(ref artifact.Ref) Sum {
	return Sum{Files: 1, Bytes: ref.Size, SHA256: ref.Digest.String()}
}

func (d bucketDir) putFile(ctx context.Context, name, file string, sum Sum) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	return d.put(ctx, name, f, sum)
}

func (d bucketDir) put(ctx context.Context, name string, r io.Reader, sum Sum) error {
	if err := d.store.Put(ctx, name, r, sum.Bytes); err != nil {
		return err
	}
	if err := new(copier).checkSum(ctx, d, name, sum); err != nil {
		return fmt.Errorf("%s accepted %s, but does not return it: %w", d, name, err)
	}
	return nil
}

func (d bucketDir) remove(ctx context.Context, name string) error {
	if err := d.lock.check(ctx); err != nil {
		return err
	}
	return deleteObject(ctx, d.store, name)
}

func deleteObject(ctx context.Context, s bucket.Store, name string) error {
	if err := s.Delete(ctx, name); err != nil {
		return err
	}

	_, err := s.Stat(ctx, name)
	if err == nil {
		return fmt.Errorf("%s reports that it deleted %s, but still has it: check the bucket's retention rules", s, name)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// The sizes that blobSizes reports for a blob that cannot be read.
const (
	noObject       = -1
	archivedObject = -2
)

// blobSizes lists dir, which is blobsDir or trashDir, and returns the object sizes indexed by
// listedBlob.index. Missing blobs get noObject, and archived ones archivedObject.
func (d bucketDir) blobSizes(ctx context.Context, dir string, blobs *blobList) ([]int64, error) {
	sizes := slices.Repeat([]int64{noObject}, blobs.indexLimit())
	for o, err := range d.listDir(ctx, dir) {
		if err != nil {
			return nil, err
		}
		digest, err := parseBlobFile(path.Join(blobsDir, o.Name))
		if err != nil {
			continue
		}

		b, found, err := blobs.find(digest)
		if err != nil {
			return nil, err
		}
		if o.Archived {
			o.Size = archivedObject
		}
		if found {
			sizes[b.index] = o.Size
		}
	}
	return sizes, nil
}

// Blob implements [blobSource].
func (d bucketDir) Blob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	return d.open(ctx, blobFile(ref.Digest))
}
