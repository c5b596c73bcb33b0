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

// shelf is a size-limited directory of rejected or damaged files. Each file is named after a
// digest, and has its metadata in <digest>.json. The directory need not exist.
type shelf struct {
	s        *Store
	dir      string
	maxFiles int
	maxBytes int64
	mu       disk.Mutex // held while the directory changes
}

func (q *shelf) file(digest string) string { return q.dir + "/" + digest }

// digests returns the digests of the files, sorted.
func (q *shelf) digests() (all []artifact.Digest, err error) {
	names, err := q.s.names(q.dir)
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

// describe writes or replaces the .json metadata of a file. The change is durable after the next
// fsync of the directory.
func (q *shelf) describe(digest string, about any) error {
	b, err := json.MarshalIndent(about, "", "\t")
	if err != nil {
		return err
	}

	d, err := q.s.Create(int64(len(b)))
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

	if err := q.s.disk.Rename(d.name, q.file(digest)+".json"); err != nil {
		return q.s.writeError("rename a description", err)
	}
	d.name = ""
	return nil
}

// readDescription returns the description of a file, or the zero value and an error.
func readDescription[T any](q *shelf, digest string) (T, error) {
	var about, zero T
	if err := q.s.ReadJSON(q.file(digest)+".json", 8*maxReason, &about); err != nil {
		return zero, err
	}
	return about, nil
}

// drop removes a file, and then its description.
func (q *shelf) drop(digest string) error { return q.s.unlink(q.file(digest), q.file(digest)+".json") }

// sweep deletes orphaned .json files, which a crash can leave behind.
func (q *shelf) sweep() error {
	names, err := q.s.names(q.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, name := range names {
		if digest, ok := strings.CutSuffix(name, ".json"); ok && !slices.Contains(names, digest) {
			if err := q.drop(digest); err != nil {
				return err
			}
		}
	}
	return nil
}
