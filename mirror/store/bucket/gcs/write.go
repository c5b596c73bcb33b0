package gcs

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/store/bucket/rest"
)

// creatorKey is the metadata key for the creator of an object.
const creatorKey = "modmirror-write"

// NewHash returns CRC32C, which Google verifies like MD5, and which is many times faster.
func (d *driver) NewHash() hash.Hash { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }

// newObject is the metadata of an upload.
type newObject struct {
	Name     string            `json:"name"`
	CRC32C   []byte            `json:"crc32c,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"`
}

// Put streams the metadata and the data as the two parts of one request.
func (d *driver) Put(ctx context.Context, key string, body rest.Body, creator string) error {
	target := d.uploads + "?uploadType=multipart"
	object := newObject{Name: key, CRC32C: body.Sum}
	if creator != "" {
		target += "&ifGenerationMatch=0"
		object.Metadata = map[string]string{creatorKey: creator}
	}

	metadata, _ := json.Marshal(object) // marshaling this type cannot fail
	boundary := rand.Text()
	head := fmt.Sprintf("--%s\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n%s\r\n"+
		"--%[1]s\r\nContent-Type: application/octet-stream\r\n\r\n", boundary, metadata)
	tail := "\r\n--" + boundary + "--\r\n"

	return d.store(ctx, request{
		method: http.MethodPost,
		url:    target,
		header: map[string]string{"Content-Type": "multipart/related; boundary=" + boundary},
		body:   io.MultiReader(strings.NewReader(head), body.Data, strings.NewReader(tail)),
		size:   int64(len(head)+len(tail)) + body.Size,
	})
}

// store sends a request that completes an object.
func (d *driver) store(ctx context.Context, r request) error {
	resp, err := d.send(ctx, r)
	if err == nil {
		_, err = decode(resp, kindObject)
	}
	return err
}

func (d *driver) Creator(ctx context.Context, key string) (string, error) {
	r, err := d.metadata(ctx, key)
	return r.Metadata[creatorKey], err
}

func (d *driver) Delete(ctx context.Context, key string) error {
	resp, err := d.sendForObject(ctx, http.MethodDelete, key, "")
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func (d *driver) BeginUpload(ctx context.Context, key string, size int64) (rest.Upload, error) {
	metadata, _ := json.Marshal(newObject{Name: key}) // marshaling this type cannot fail
	resp, err := d.send(ctx, request{
		method: http.MethodPost,
		url:    d.uploads + "?uploadType=resumable",
		header: map[string]string{"Content-Type": "application/json; charset=UTF-8"},
		body:   bytes.NewReader(metadata),
		size:   int64(len(metadata)),
	})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	// The query identifies the session. The host stays the configured one, because it gets the token.
	session, err := url.Parse(resp.Header.Get("Location"))
	if err != nil || !session.Query().Has("upload_id") {
		return nil, errWrongServer
	}
	return &upload{driver: d, session: d.uploads + "?" + session.RawQuery, size: size}, nil
}

// upload is a resumable upload.
type upload struct {
	*driver
	session    string // the URL for the parts
	size, sent int64
	sum        uint32 // CRC32C of the bytes sent
}

// Append sends a whole part also in a retry. The server ignores the bytes that it already has.
func (u *upload) Append(ctx context.Context, part []byte) error {
	end := u.sent + int64(len(part))
	sum := crc32.Update(u.sum, crc32.MakeTable(crc32.Castagnoli), part)
	r := request{
		method: http.MethodPut,
		url:    u.session,
		header: map[string]string{"Content-Range": fmt.Sprintf("bytes %d-%d/%d", u.sent, end-1, u.size)},
		body:   bytes.NewReader(part),
		size:   int64(len(part)),
	}
	if end == u.size {
		r.header["X-Goog-Hash"] = "crc32c=" + base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, sum))
		return u.store(ctx, r)
	}

	// The status 308 means that the server waits for the next part.
	err := u.store(ctx, r)
	switch e, ok := errors.AsType[*apiError](err); {
	case err == nil:
		return rest.Final(errors.New("the server has ended the upload before its last part"))
	case !ok || e.status != http.StatusPermanentRedirect:
		return err
	case e.header.Get("Range") != fmt.Sprintf("bytes=0-%d", end-1):
		return errors.New("the server has stored only some of the bytes")
	}

	u.sent, u.sum = end, sum
	return nil
}

// Commit has nothing to do, because the last part completes the object.
func (u *upload) Commit(context.Context) error { return nil }

// Abort has nothing to do. An unfinished upload is free, and expires after a week.
func (u *upload) Abort(context.Context) error { return nil }
