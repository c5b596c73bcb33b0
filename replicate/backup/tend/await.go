package tend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
)

// An Erasure describes what remains of a removed version in the bucket.
type Erasure struct {
	Bucket   string    `json:"bucket"`
	Erased   bool      `json:"erased"`            // the zip is gone from blobs/
	Trash    []string  `json:"trash,omitempty"`   // names of its copies in the trash
	Until    time.Time `json:"until,omitzero"`    // when the copies in the trash expire
	Versions int       `json:"versions"`          // number of old copies kept by bucket versioning
	Unknown  bool      `json:"unknown,omitempty"` // the server cannot list versions, so Versions is unknown
	// Objects lists the object names under which the removed zips were stored.
	Objects []string `json:"objects"`
}

// erasureWait is the timeout for [Maintainer.AwaitErasure].
const erasureWait = 15 * time.Second

// AwaitErasure waits until the leader has erased the zips of removed versions. It changes nothing
// itself, and can be called on any node. The result is nil if the versions never had a zip. An
// error means that the erasure is incomplete or could not be confirmed.
func (mt *Maintainer) AwaitErasure(ctx context.Context, removed []module.Version) (*Erasure, error) {
	ctx, cancel := context.WithTimeout(ctx, erasureWait)
	defer cancel()
	if err := mt.config.Sync(ctx); err != nil {
		return nil, fmt.Errorf("cannot check the erasure in the bucket; retry this command: %w", err)
	}

	var zips []artifact.Digest
	erasure := &Erasure{Bucket: mt.config.Bucket.String()}
	for z, err := range mt.unwantedZips(ctx) {
		if err != nil {
			return nil, err
		}
		if slices.Contains(removed, z.Module) && !slices.Contains(zips, z.Ref.Digest) {
			zips = append(zips, z.Ref.Digest)
			erasure.Objects = append(erasure.Objects, bucket.BlobName(z.Ref.Digest))
		}
	}
	if len(zips) == 0 {
		return nil, nil
	}

	for _, name := range erasure.Objects {
		if err := mt.awaitGone(ctx, name); err != nil {
			return erasure, fmt.Errorf("the zip is not erased in %s yet (%v); the leader keeps trying: "+
				"see modmirror cluster status, and rerun this command to check", erasure.Bucket, err)
		}
	}
	erasure.Erased = true

	for _, d := range zips {
		if err := mt.findRemains(ctx, d, erasure); err != nil {
			return erasure, fmt.Errorf("cannot tell whether %s keeps other copies or object versions of the zip: %w",
				erasure.Bucket, err)
		}
	}
	return erasure, nil
}

func (mt *Maintainer) awaitGone(ctx context.Context, name string) error {
	for {
		found, err := mt.exists(ctx, name)
		if !found && err == nil {
			return nil
		}
		if !task.Sleep(ctx, tick/2) {
			return cmp.Or(err, errors.New(name+" still exists"))
		}
	}
}

// findRemains looks for copies of a deleted zip that still exist, either in the trash or as old
// object versions kept by the bucket. It records what it finds in e.
func (mt *Maintainer) findRemains(ctx context.Context, d artifact.Digest, e *Erasure) error {
	versions := 0
	o, err := mt.config.Bucket.Stat(ctx, trashName(d))
	switch {
	case err == nil:
		versions-- // Bucket.Versions will count this object too, but it is not an old version
		e.Trash = append(e.Trash, o.Name)
		e.Until = o.Written.Add(mt.config.TrashKeep).UTC()
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}

	for _, name := range []string{bucket.BlobName(d), trashName(d)} {
		n, err := mt.config.Bucket.Versions(ctx, name)
		if errors.Is(err, errors.ErrUnsupported) {
			e.Unknown = true
			return nil
		} else if err != nil {
			return err
		}
		versions += n
	}

	e.Versions += max(versions, 0)
	return nil
}
