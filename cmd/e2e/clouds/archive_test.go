//go:build clouds

package clouds

import (
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

func (c *cloud) setTier(t *testing.T, name string, tier blob.AccessTier) {
	url := c.direct + "/" + c.address.Bucket + "/prod/" + name
	client := must(blob.NewClientWithSharedKeyCredential(url, sharedKey(), nil))
	must(client.SetTier(t.Context(), tier, nil))
}

func TestBackupToAzureNamesAnArchivedZip(t *testing.T) {
	t.Parallel()
	s, c := harness.NewCompany(t, 0), newCloud(t, bucket.Azure)
	backup := c.flags("backup", c.address.String(), "--data-dir", s.Data, "--keep=1")
	drill := c.flags("restore", c.address.String(), "--check", "--sumdb", s.DB.Key())
	wantFailure := func(args []string, texts ...string) {
		t.Helper()
		out, code := s.RunWithExitCode(args...)
		if code != 1 {
			t.Errorf("%s exits with %d, want 1: %s", args[0], code, out)
		}
		s.WantContains(out, texts...)
	}

	p, old := s.Start(), s.AddPublic("earlier")
	zip := bucket.BlobName(artifact.DigestOf([]byte(s.WantStatus(p, zipPath(old), 200))))
	s.MustRun(backup...)

	c.setTier(t, zip, blob.AccessTierArchive)
	s.WantStatus(p, zipPath(s.AddPublic("later")), 200)
	wantFailure(backup, zip, old.String(), "CANNOT BE RESTORED")
	s.WantContains(s.MustRun(c.flags("restore", "--list", c.address.String())...), "2 generations")
	wantFailure(drill, "rehydrate")

	c.setTier(t, zip, blob.AccessTierHot)
	s.MustRun(drill...)
	s.MustRun(backup...)
}
