//go:build s3

package s3

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/bucket/rest"
	"modmirror/mirror/store/bucket/s3"
)

// Package s3 runs the same test on buckettest.Memory.
func TestConformance(t *testing.T) {
	t.Parallel()
	s := startServer(t, minio.MakeBucketOptions{})
	buckettest.Conform(t, func(*testing.T) bucket.Store { return s.open("s3://mirror/"+rand.Text(), s3.Config{}) })
}

func TestWrongSettingIsNoMissingObject(t *testing.T) {
	t.Parallel()
	s := startServer(t, minio.MakeBucketOptions{})
	for want, store := range map[string]*rest.Store{
		"create the bucket":         s.open("s3://absent", s3.Config{}),
		"SignatureDoesNotMatch":     s.open("s3://mirror", s3.Config{}, "AWS_SECRET_ACCESS_KEY=wrong"),
		"InvalidAccessKeyId":        s.open("s3://mirror", s3.Config{}, "AWS_ACCESS_KEY_ID=wrong"),
		"--bucket-region us-east-1": s.open("s3://mirror", s3.Config{Region: "eu-south-1"}),
	} {
		_, _, errGet := store.Get(t.Context(), "a")
		_, errStat := store.Stat(t.Context(), "a")
		for _, err := range []error{errGet, errStat, store.Create(t.Context(), "a", []byte("x")), store.Delete(t.Context(), "a")} {
			if !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want ErrUnavailable with %q", err, want)
			}
		}
	}
}

// shrinking loses half of its bytes after they were read once.
type shrinking struct {
	*strings.Reader
	rewound bool
}

func (s *shrinking) Seek(offset int64, whence int) (int64, error) {
	s.rewound = s.rewound || whence == io.SeekStart
	return s.Reader.Seek(offset, whence)
}

func (s *shrinking) Read(p []byte) (int, error) {
	if s.rewound && int64(s.Len()) < s.Size()/2 {
		return 0, io.EOF
	}
	return s.Reader.Read(p)
}

// Without a checksum, versitygw stores a body that was cut off.
func TestCutUploadLeavesNothing(t *testing.T) {
	t.Parallel()
	store := startServer(t, minio.MakeBucketOptions{}).open("s3://mirror", s3.Config{})
	source := &shrinking{Reader: strings.NewReader(strings.Repeat("x", 4<<20))}
	if err := store.Put(t.Context(), "cut", source, source.Size()); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Put: %v", err)
	}
	if _, err := source.Seek(0, io.SeekStart); err != nil { // the next upload gives the server time
		t.Fatal(err)
	}
	if err := store.Put(t.Context(), "whole", source.Reader, source.Size()); err != nil {
		t.Fatal(err)
	}
	if o, err := store.Stat(t.Context(), "cut"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the server has %+v, %v", o, err)
	}
}

func TestObjectInParts(t *testing.T) {
	t.Parallel()
	s := startServer(t, minio.MakeBucketOptions{})
	store, data := s.open("s3://mirror", s3.Config{}), make([]byte, 17<<20)
	rand.Read(data)
	if err := store.Put(t.Context(), "catalog", bytes.NewBuffer(data), int64(len(data))); err != nil {
		t.Fatal(err)
	}
	if err := store.Put(t.Context(), "catalog", bytes.NewBuffer(data[:9<<20]), int64(len(data))); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Put of a short source: %v", err)
	}
	body, _, err := store.Get(t.Context(), "catalog")
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if !bytes.Equal(must(io.ReadAll(body)), data) {
		t.Error("the object has other bytes")
	}
	if etag := must(s.admin.StatObject(t.Context(), bucketName, "catalog", minio.StatObjectOptions{})).ETag; !strings.HasSuffix(etag, "-3") {
		t.Errorf("the ETag %s is not that of three parts", etag)
	}
	for upload := range s.admin.ListIncompleteUploads(t.Context(), bucketName, "", true) {
		t.Errorf("an upload is left: %+v", upload)
	}
}

// A bucket with Object Lock keeps versions, and demands a checksum with each write.
func TestVersionsAndObjectLock(t *testing.T) {
	t.Parallel()
	s := startServer(t, minio.MakeBucketOptions{ObjectLocking: true})
	if err := s.admin.SetObjectLockConfig(t.Context(), bucketName, new(minio.Governance), new(uint(1)), new(minio.Days)); err != nil {
		t.Fatal(err)
	}
	store := s.open("s3://mirror/p", s3.Config{})
	for _, name := range []string{"a", "a", "ab"} {
		if err := store.Put(t.Context(), name, strings.NewReader("x"), 1); err != nil {
			t.Fatal(err)
		}
	}
	if err := store.Delete(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := store.Stat(t.Context(), "a"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat after Delete: %v", err)
	}
	if n, err := store.Versions(t.Context(), "a"); n != 2 || err != nil {
		t.Errorf("Versions = %d, %v, want 2", n, err)
	}
}
