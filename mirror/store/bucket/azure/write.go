package azure

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"hash"
	"io"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"modmirror/mirror/store/bucket/rest"
)

// creatorKey is the metadata key for the creator of a blob. Azure allows no hyphen in it.
const creatorKey = "modmirrorwrite"

func (d *driver) NewHash() hash.Hash { return md5.New() }

func (d *driver) Put(ctx context.Context, key string, body rest.Body, creator string) error {
	client, err := d.blob(key)
	if err != nil {
		return err
	}

	options := &blockblob.UploadOptions{TransactionalValidation: blob.TransferValidationTypeMD5(body.Sum)}
	if creator != "" {
		options.Metadata = map[string]*string{creatorKey: &creator}
		options.AccessConditions = &blob.AccessConditions{
			ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfNoneMatch: new(azcore.ETagAny)},
		}
	}
	_, err = client.Upload(ctx, streaming.NopCloser(sizedReader{body.Data, body.Size}), options)
	return err
}

// sizedReader lets the SDK find the size of a body by seeking, which it does before the first read.
// It never rewinds later, because its retries are off.
type sizedReader struct {
	io.Reader
	size int64
}

func (r sizedReader) Seek(_ int64, whence int) (int64, error) {
	if whence == io.SeekEnd {
		return r.size, nil
	}
	return 0, nil
}

func (d *driver) Creator(ctx context.Context, key string) (string, error) {
	resp, err := d.properties(ctx, key)
	for name, value := range resp.Metadata {
		if strings.EqualFold(name, creatorKey) {
			return valueOf(value), nil
		}
	}
	return "", err
}

// Delete includes the blob's snapshots, because Azure refuses to delete a blob without them.
func (d *driver) Delete(ctx context.Context, key string) error {
	client, err := d.blob(key)
	if err == nil {
		_, err = client.Delete(ctx, &blob.DeleteOptions{DeleteSnapshots: new(blob.DeleteSnapshotsOptionTypeInclude)})
	}
	return err
}

func (d *driver) BeginUpload(_ context.Context, key string, _ int64) (rest.Upload, error) {
	return &upload{driver: d, key: key}, nil
}

// upload is a blob that is written in blocks.
type upload struct {
	*driver
	key    string
	blocks []string // their ids
}

// Append gives each block a random id, so that two uploads of one blob cannot mix their data.
func (u *upload) Append(ctx context.Context, part []byte) error {
	client, err := u.blob(u.key)
	if err != nil {
		return err
	}

	id, sum := base64.StdEncoding.EncodeToString([]byte(rand.Text()[:24])), md5.Sum(part)
	options := &blockblob.StageBlockOptions{TransactionalValidation: blob.TransferValidationTypeMD5(sum[:])}
	if _, err := client.StageBlock(ctx, id, streaming.NopCloser(bytes.NewReader(part)), options); err != nil {
		return err
	}
	u.blocks = append(u.blocks, id)
	return nil
}

func (u *upload) Commit(ctx context.Context) error {
	client, err := u.blob(u.key)
	if err == nil {
		_, err = client.CommitBlockList(ctx, u.blocks, nil)
	}
	return err
}

// Abort has no request to send. Azure deletes uncommitted blocks after a week.
func (u *upload) Abort(context.Context) error { return nil }
