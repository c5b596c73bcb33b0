package continuous

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// IsReachable reports whether the bucket is reachable. After a failed request, callers use it to
// distinguish a problem with one object from an outage.
func IsReachable(ctx context.Context, store bucket.Store) bool {
	_, err := store.Stat(ctx, markerName)
	return err == nil || needsRewrite(err)
}

// needsRewrite reports whether err means that an object is missing or archived.
func needsRewrite(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, bucket.ErrArchived)
}

// IsUnreadable reports whether err means that one object is archived, or that a working bucket
// denies access to it.
func IsUnreadable(ctx context.Context, store bucket.Store, err error) bool {
	return errors.Is(err, bucket.ErrArchived) || errors.Is(err, fs.ErrPermission) && IsReachable(ctx, store)
}

// checkTier returns [bucket.ErrArchived] if a listing shows the object in an offline tier, as it does
// to scrubs and drills. After a temporary restore on S3, such an object is readable for some days.
func checkTier(ctx context.Context, store bucket.Store, name string) error {
	for o, err := range store.List(ctx, name, "") {
		if o.Archived {
			return bucket.ErrArchived
		}
		return err
	}
	return nil
}

// verify downloads an object and checks its digest. The error matches [fs.ErrNotExist] if the object
// is missing, and [artifact.ErrDamaged] if its content is wrong.
func verify(ctx context.Context, store bucket.Store, name string, ref artifact.Ref) error {
	r, _, err := store.Get(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, io.LimitReader(r, ref.Size+1)); err != nil {
		return err
	}
	if artifact.Digest(sum.Sum(nil)) != ref.Digest {
		return damaged(store, name, "the bucket returns different bytes than were written")
	}
	return nil
}

// upload stores the contents of r in the bucket, and then calls [verify].
func upload(ctx context.Context, store bucket.Store, name string, ref artifact.Ref, r io.Reader) error {
	if err := store.Put(ctx, name, r, ref.Size); err != nil {
		return err
	}
	return verify(ctx, store, name, ref)
}

func uploadBytes(ctx context.Context, store bucket.Store, name string, data []byte) error {
	return upload(ctx, store, name, artifact.RefOf(data), bytes.NewReader(data))
}
