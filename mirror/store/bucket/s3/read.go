package s3

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

func (d *driver) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Object, error) {
	body, info, _, err := d.client.GetObject(ctx, d.bucket, key, minio.GetObjectOptions{})
	return body, objectOf(info), err
}

func objectOf(info minio.ObjectInfo) bucket.Object {
	isArchived := info.StorageClass == "GLACIER" || info.StorageClass == "DEEP_ARCHIVE"
	return bucket.Object{Name: info.Key, Size: info.Size, Written: info.LastModified, Archived: isArchived}
}

// Stat requests the first byte, which costs the same as a HEAD request. A HEAD response has no body,
// so it would not distinguish a missing bucket from a missing object, nor reveal that an object is
// archived.
func (d *driver) Stat(ctx context.Context, key string) (bucket.Object, error) {
	var firstByte minio.GetObjectOptions
	firstByte.Set("Range", "bytes=0-0")
	body, info, header, err := d.client.GetObject(ctx, d.bucket, key, firstByte)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable { // the object is empty
		info, err = d.client.StatObject(ctx, d.bucket, key, minio.StatObjectOptions{})
		return objectOf(info), err
	}
	if err != nil {
		return bucket.Object{}, err
	}
	defer body.Close()
	_, _ = io.CopyN(io.Discard, body, 2) // read to the end, so that the connection can be used again

	if _, size, ok := strings.Cut(header.Get("Content-Range"), "/"); ok {
		info.Size, err = strconv.ParseInt(size, 10, 64)
	}
	return objectOf(info), err
}

func (d *driver) List(ctx context.Context, prefix, after string, yield func(bucket.Object) bool) error {
	options := minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, Recursive: true, FetchOwner: new(false)}
	for info := range d.client.ListObjectsIter(ctx, d.bucket, options) {
		if info.Err != nil || !yield(objectOf(info)) {
			return info.Err
		}
	}
	return ctx.Err() // minio-go reports no error when a listing is cancelled
}

func (d *driver) Versions(ctx context.Context, key string) (n int, err error) {
	options := minio.ListObjectsOptions{Prefix: key, Recursive: true, WithVersions: true}
	for info := range d.client.ListObjectsIter(ctx, d.bucket, options) {
		switch {
		case isIncompatible(info.Err):
			return 0, rest.ErrVersionsUnknown
		case info.Err != nil:
			return 0, info.Err
		case info.Key == key && !info.IsDeleteMarker:
			n++
		}
	}
	return n, ctx.Err()
}
