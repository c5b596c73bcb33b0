//go:build s3

package s3

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/s3"
)

const address = "s3://" + bucketName + "/prod"

// site is a company with an S3 server. Its nodes reach the server by the AWS_ variables, and its
// commands by flags and key files.
type site struct {
	*harness.Company
	server *server
	store  bucket.Store // below address
	flags  []string     // of commands
}

func newSite(t *testing.T, nodes int) *site {
	s := &site{Company: harness.NewCompany(t, nodes), server: startServer(t, minio.MakeBucketOptions{})}
	s.store = s.server.open(address, s3.Config{})
	s.flags = []string{"--bucket-endpoint", s.server.admin.EndpointURL().String(),
		"--bucket-access-key-file", s.Write("access-key", accessKey), "--bucket-secret-key-file", s.Write("secret-key", secretKey)}
	for _, n := range s.Nodes {
		n.Env = s.server.env
	}
	return s
}

// does runs a command that uses the server.
func (s *site) does(args ...string) string {
	s.T.Helper()
	return s.MustRun(slices.Concat(args, s.flags)...)
}

func (s *site) restore(args ...string) string {
	s.T.Helper()
	return s.does(append([]string{"restore", "--sumdb", s.DB.Key()}, args...)...)
}

// addPublic adds count modules to the upstream. Each has a zip of 32 KiB, and requires the one
// before it.
func (s *site) addPublic(count int) (all []module.Version) {
	random, require := rand.NewChaCha8([32]byte{}), "example.com/hello"
	for i := range count {
		m, data := module.Version{Path: fmt.Sprint("example.com/chain/m", i), Version: "v1.0.0"}, make([]byte, 32<<10)
		_, _ = random.Read(data) // never fails
		mod := fmt.Sprintf("module %s\nrequire %s v1.0.0\n", m.Path, require)
		s.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "data": string(data)}), []byte(mod), nil)
		zipSum, modSum := s.Upstream.Sums(m)
		s.DB.Add(m, zipSum, modSum)
		all, require = append(all, m), m.Path
	}
	return all
}

func zipPath(m module.Version) string { return harness.ArtifactPath(m, artifact.Zip) }

// serves checks that p has the upstream's zips.
func (s *site) serves(p *harness.Process, all ...module.Version) {
	s.T.Helper()
	for _, m := range all {
		if s.WantStatus(p, zipPath(m), http.StatusOK) != string(s.Upstream.Artifact(m, artifact.Zip)) {
			s.T.Errorf("the zip of %s has other bytes", m)
		}
	}
}

// read returns an object, or nil.
func read(ctx context.Context, store bucket.Store, name string) []byte {
	body, _, err := store.Get(ctx, name)
	if err != nil {
		return nil
	}
	defer body.Close()
	return must(io.ReadAll(body))
}

// wantBlobs checks that the bucket has these zips, and that each blob has the bytes of its name.
func (s *site) wantBlobs(all ...module.Version) {
	s.T.Helper()
	ctx := s.T.Context()
	for o, err := range s.store.List(ctx, bucket.Blobs, "") {
		if err != nil || !strings.HasSuffix(o.Name, artifact.DigestOf(read(ctx, s.store, o.Name)).String()) {
			s.T.Errorf("%s has other bytes than its name says (%v)", o.Name, err)
		}
	}
	for _, m := range all {
		if _, err := s.store.Stat(ctx, s.blobName(m)); err != nil {
			s.T.Errorf("the zip of %s: %v", m, err)
		}
	}
}

func (s *site) blobName(m module.Version) string {
	return bucket.BlobName(artifact.DigestOf(s.Upstream.Artifact(m, artifact.Zip)))
}
