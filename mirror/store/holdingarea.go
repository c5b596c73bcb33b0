package store

import (
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// holdingArea is a size-limited directory of rejected or damaged files. Each file is named after a
// digest, and has its metadata in <digest>.json. The directory need not exist.
type holdingArea struct {
	store    *Store
	dir      string
	maxFiles int
	maxBytes int64
	mu       disk.Mutex // held while the directory changes
}

func (area *holdingArea) file(digest string) string { return area.dir + "/" + digest }

// digests returns the digests of the files, sorted.
func (area *holdingArea) digests() (all []artifact.Digest, err error) {
	names, err := area.store.readDirNames(area.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	for _, name := range names {
		if d, err := artifact.ParseDigest(name); err == nil {
			all = append(all, d)
		}
	}
	return all, err
}

// writeMetadata writes or replaces the .json metadata of a file. The change is durable after the
// next fsync of the directory.
func (area *holdingArea) writeMetadata(digest string, meta any) error {
	b, err := json.MarshalIndent(meta, "", "\t")
	if err != nil {
		return err
	}

	d, err := area.store.Create(int64(len(b)))
	if err != nil {
		return err
	}
	defer d.Discard()
	if _, err := d.Write(b); err != nil {
		return err
	}
	if err := d.sync(); err != nil {
		return err
	}

	if err := area.store.disk.Rename(d.name, area.file(digest)+".json"); err != nil {
		return area.store.writeError("rename a description", err)
	}
	// The draft's file has been renamed, so the deferred Discard must not try to delete it.
	d.name = ""
	return nil
}

// maxMetadata is the size limit of a .json file. The file includes the reason for the rejection,
// and JSON escaping can make that text up to six times as long.
const maxMetadata = 8 * maxReason

// readMetadata returns the metadata of a file, or the zero value and an error.
func readMetadata[T any](area *holdingArea, digest string) (T, error) {
	var meta, zero T
	if err := area.store.ReadJSON(area.file(digest)+".json", maxMetadata, &meta); err != nil {
		return zero, err
	}
	return meta, nil
}

// drop removes a file, and then its metadata.
func (area *holdingArea) drop(digest string) error {
	return area.store.unlink(area.file(digest), area.file(digest)+".json")
}

// sweep deletes orphaned .json files, which a crash can leave behind.
func (area *holdingArea) sweep() error {
	names, err := area.store.readDirNames(area.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, name := range names {
		if digest, ok := strings.CutSuffix(name, ".json"); ok && !slices.Contains(names, digest) {
			if err := area.drop(digest); err != nil {
				return err
			}
		}
	}
	return nil
}
