package tend

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/gate"
	"modmirror/replicate/backup/continuous"
)

const (
	eraseState  = "upkeep/erase.json"
	scrubState  = "upkeep/scrub.json"
	stateFormat = 1
	maxState    = 4 << 10 // bytes
)

func trashName(d artifact.Digest) string { return bucket.TrashName(bucket.BlobName(d)) }

// digestOf parses the digest from an object name. It is the inverse of nameOf, and ok is false if
// nameOf could not have produced the name.
func digestOf(name string, nameOf func(artifact.Digest) string) (d artifact.Digest, ok bool) {
	d, err := artifact.ParseDigest(path.Base(name))
	return d, err == nil && nameOf(d) == name
}

// exists reports whether the named object exists in the bucket.
func (mt *Maintainer) exists(ctx context.Context, name string) (bool, error) {
	_, err := mt.config.Bucket.Stat(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// readObject copies an object to w, and returns its digest and size.
func readObject(ctx context.Context, from bucket.Store, name string, w io.Writer) (artifact.Ref, error) {
	r, _, err := from.Get(ctx, name)
	if err != nil {
		return artifact.Ref{}, err
	}
	defer r.Close()

	sum := sha256.New()
	size, err := io.Copy(io.MultiWriter(sum, w), io.LimitReader(r, artifact.MaxZip+1))
	return artifact.Ref{Digest: artifact.Digest(sum.Sum(nil)), Size: size}, err
}

// verify downloads an object and checks its digest. If the object is missing or damaged, the error
// satisfies [isLost].
func verify(ctx context.Context, from bucket.Store, name string, want artifact.Digest) error {
	got, err := readObject(ctx, from, name, io.Discard)
	if err == nil && got.Digest != want {
		err = fmt.Errorf("%s/%s has other bytes than were written: %w", from, name, artifact.ErrDamaged)
	}
	return err
}

func isLost(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrDamaged)
}

// copy copies an object within the bucket and verifies the copy. If the source does not match
// digest d, it is read again to rule out a transfer error, and is copied only if both reads agree.
func (mt *Maintainer) copy(ctx context.Context, from, to string, d artifact.Digest) error {
	f, err := os.CreateTemp(mt.config.TempDir, "bucket-copy-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()

	got, err := readObject(ctx, mt.config.Bucket, from, f)
	if err == nil && got.Digest != d {
		err = verify(ctx, mt.config.Bucket, from, got.Digest)
	}
	if err != nil {
		return err
	}

	if err := mt.config.Bucket.Put(ctx, to, io.NewSectionReader(f, 0, got.Size), got.Size); err != nil {
		return err
	}
	return verify(ctx, mt.config.Bucket, to, got.Digest)
}

// errNotDeleted means that an object still exists even though the bucket reported deleting it.
var errNotDeleted = errors.New("the bucket reported the delete as done, but still has the object")

// delete deletes an object and verifies that it is gone. It fails unless this cluster owns the
// bucket prefix.
func (mt *Maintainer) delete(ctx context.Context, name string) error {
	if err := mt.checkOwner(ctx); err != nil {
		return err
	}
	if err := mt.config.Bucket.Delete(ctx, name); err != nil {
		return err
	}

	found, err := mt.exists(ctx, name)
	if found {
		return fmt.Errorf("%s/%s: %w; check its retention and permissions", mt.config.Bucket, name, errNotDeleted)
	}
	return err
}

// state is the progress of one of two tasks: erasing dropped zips from the bucket, or scrubbing it.
// It is saved in the bucket so that the next leader can resume.
type state struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	// Erased is the seq up to which all dropped zips have been erased from the bucket.
	Erased int64     `json:"erased,omitzero"`
	Done   time.Time `json:"done,omitzero"` // when the last scrub finished
	// Listed is the object name after which an unfinished scrub resumes listing the bucket.
	Listed string `json:"listed,omitzero"`
	// Sample is the seq of the catalog change at which the next scrub resumes downloading and
	// verifying blobs.
	Sample int64 `json:"sample,omitzero"`
}

// load reads a saved state. It returns the zero state if the object is missing, archived,
// malformed or from another cluster.
func (mt *Maintainer) load(ctx context.Context, name string) (s state, err error) {
	data, err := bucket.Read(ctx, mt.config.Bucket, name, maxState)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, bucket.ErrArchived) {
		return s, nil
	} else if err != nil {
		return s, err
	}

	if json.Unmarshal(data, &s) != nil || s.Format != stateFormat || s.Cluster != mt.config.Replica.Cluster() {
		return state{}, nil
	}
	return s, nil
}

func (mt *Maintainer) save(ctx context.Context, name string, s state) error {
	s.Format = stateFormat
	s.Cluster = mt.config.Replica.Cluster()
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}

	if err := mt.checkOwner(ctx); err != nil {
		return err
	}
	return mt.config.Bucket.Put(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// affectsOneObject reports whether err affects only one object, such as a locked or archived one.
// Work on the other objects should then continue.
func (mt *Maintainer) affectsOneObject(ctx context.Context, err error) bool {
	if errors.Is(err, errInterrupted) || isNotOwner(err) {
		return false
	}
	return errors.Is(err, errNotDeleted) || continuous.IsReachable(ctx, mt.config.Bucket)
}

// pacedStore limits the rate of downloads from a bucket.
type pacedStore struct {
	bucket.Store
	pace gate.Pacer
}

func (s pacedStore) Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error) {
	body, object, err := s.Store.Get(ctx, name)
	if err != nil {
		return nil, object, err
	}
	return struct {
		io.Reader
		io.Closer
	}{gate.Paced(ctx, body, s.pace), body}, object, nil
}
