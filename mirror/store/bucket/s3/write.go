package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"hash"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/store/bucket/rest"
)

// creatorKey is the metadata key for the creator of an object.
const creatorKey = "Modmirror-Write"

func (d *driver) NewHash() hash.Hash { return md5.New() }

func (d *driver) putOptions() minio.PutObjectOptions {
	return minio.PutObjectOptions{ServerSideEncryption: d.encryption, DisableContentSha256: true}
}

func (d *driver) Put(ctx context.Context, key string, body rest.Body, creator string) error {
	options := d.putOptions()
	if creator != "" {
		options.UserMetadata = map[string]string{creatorKey: creator}
		options.SetMatchETagExcept("*")
	}

	sum := base64.StdEncoding.EncodeToString(body.Sum)
	_, err := d.client.PutObject(ctx, d.bucket, key, body.Data, body.Size, sum, "", options)
	return err
}

func (d *driver) Creator(ctx context.Context, key string) (string, error) {
	info, err := d.client.StatObject(ctx, d.bucket, key, minio.StatObjectOptions{})
	return info.UserMetadata[creatorKey], err
}

func (d *driver) Delete(ctx context.Context, key string) error {
	return d.client.RemoveObject(ctx, d.bucket, key, minio.RemoveObjectOptions{})
}

func (d *driver) BeginUpload(ctx context.Context, key string, _ int64) (rest.Upload, error) {
	id, err := d.client.NewMultipartUpload(ctx, d.bucket, key, d.putOptions())
	return &upload{driver: d, key: key, id: id}, err
}

// upload is a multipart upload.
type upload struct {
	*driver
	key, id string
	parts   []minio.CompletePart
}

func (u *upload) Append(ctx context.Context, data []byte) error {
	number, sum := len(u.parts)+1, md5.Sum(data)
	part, err := u.client.PutObjectPart(ctx, u.bucket, u.key, u.id, number, bytes.NewReader(data), int64(len(data)),
		minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(sum[:]), DisableContentSha256: true})
	if err == nil {
		u.parts = append(u.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	}
	return err
}

func (u *upload) Commit(ctx context.Context) error {
	_, err := u.client.CompleteMultipartUpload(ctx, u.bucket, u.key, u.id, u.parts, minio.PutObjectOptions{})
	return err
}

func (u *upload) Abort(ctx context.Context) error {
	return u.client.AbortMultipartUpload(ctx, u.bucket, u.key, u.id)
}
