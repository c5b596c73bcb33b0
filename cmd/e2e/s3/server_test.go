//go:build s3

package s3

import (
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
	"modmirror/mirror/store/bucket/s3"
)

const accessKey, secretKey, bucketName = harness.S3AccessKey, harness.S3SecretKey, harness.S3Bucket

// server is a versitygw on loopback, with one bucket.
type server struct {
	t     *testing.T
	env   []string // by which a process reaches it
	admin *minio.Client
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func startServer(t *testing.T, options minio.MakeBucketOptions) *server {
	t.Helper()
	s := harness.StartS3(t, t.TempDir(), options)
	return &server{t: t, env: s.Env, admin: s.Admin}
}

// open returns a client. The variables in more override those of the server.
func (s *server) open(address string, c s3.Config, more ...string) *rest.Store {
	c.Env = map[string]string{}
	for _, v := range append(more, s.env...) {
		if name, value, _ := strings.Cut(v, "="); c.Env[name] == "" {
			c.Env[name] = value
		}
	}
	return must(s3.Open(must(bucket.ParseAddress(address)), c))
}
