//go:build s3

package harness

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sys/unix"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket/buckettest"
)

// The keys and the only bucket of an [S3Server].
const (
	S3AccessKey = "test-access-key"
	S3SecretKey = "test-secret-key"
	S3Bucket    = "mirror"
)

// S3Server is an S3-compatible server (versitygw) listening on loopback.
type S3Server struct {
	Env   []string // environment variables that point a process at the server
	Admin *minio.Client
	PID   int
}

// StartS3 starts the binary named by $VERSITYGW, which stores its objects in the empty directory
// dir. The server is killed when the test ends.
func StartS3(t *testing.T, dir string, options minio.MakeBucketOptions) *S3Server {
	t.Helper()
	bin := os.Getenv("VERSITYGW")
	if bin == "" {
		t.Fatal("VERSITYGW does not name the server's binary; run make s3")
	}

	address, err := FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"--port", address, "--access", S3AccessKey, "--secret", S3SecretKey,
		"--quiet", "--keep-alive", "--health", "/health", "posix"}
	if options.ObjectLocking {
		args = append(args, "--versioning-dir", t.TempDir())
	}
	// If the file system has no extended attributes, the server needs a directory for metadata.
	if err := unix.Setxattr(dir, "user.probe", []byte("x"), 0); err != nil {
		args = append(args, "--sidecar", t.TempDir())
	}

	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer logFile.Close()

	cmd := exec.CommandContext(t.Context(), bin, append(args, dir)...)
	cmd.Env = []string{NoInternet, NoMetadata}
	cmd.Stdout, cmd.Stderr = logFile, logFile
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // cancelling t.Context has killed the process

	if !poll.WaitUntil(time.Minute, func() bool {
		status, _ := HTTPStatus(t.Context(), "http://"+address+"/health")
		return status == http.StatusOK
	}) {
		t.Fatalf("versitygw does not answer:\n%s", ReadFile(t, logFile.Name()))
	}

	keys := credentials.NewStaticV4(S3AccessKey, S3SecretKey, "")
	admin, err := minio.New(address, &minio.Options{Creds: keys, Region: "us-east-1"})
	if err != nil {
		t.Fatal(err)
	}
	if err := admin.MakeBucket(t.Context(), S3Bucket, options); err != nil {
		t.Fatal(err)
	}

	env := buckettest.Env("http://"+address, S3AccessKey, S3SecretKey)
	return &S3Server{Env: env, Admin: admin, PID: cmd.Process.Pid}
}
