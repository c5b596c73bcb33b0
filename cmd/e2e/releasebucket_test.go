//go:build slow

package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// releaseBucket is a bucket with the continuous backup, the zips and the own checksum database of a
// stopped node of a release.
type releaseBucket struct {
	*harness.Company
	modules ruledModules
	uploads *uploadData // nil before the fifth release
	records int64       // in the own checksum database
	token   string
	reach   []string // the flags that reach the bucket
	serve   []string // the node's flags
}

func newReleaseBucket(t *testing.T) *releaseBucket {
	t.Helper()
	s := harness.NewCompany(t, 0)
	old := releaseSite(s.Site, harness.LastRelease)
	b := &releaseBucket{Company: s, modules: addRuledModules(s), records: 6}
	_, b.reach = servedBucket(t)
	b.serve = append([]string{s.KeyFlag(), privateFlagWithUploads(s), "--bucket", "s3://test", "--own-sumdb-bucket"},
		b.reach...)

	p := old.Start(b.serve...)
	s.WaitTreeSize(p) // so the feature level has risen
	b.token = strings.TrimSpace(old.MustRun("token", "add", "ci", "--read", harness.CompanyHost, "--data-dir", s.Data))
	b.modules.fetch(harness.CompanyLogin(p, b.token))
	b.modules.refuse(old)
	b.uploads = seedUploads(s, old, p, "--data-dir", s.Data)

	s.WaitSigned(p, b.records)
	b.MustStop(p) // it writes its last changes to the bucket
	return b
}

// restore starts a node from the bucket alone. The node has no public upstream.
func (b *releaseBucket) restore(flags ...string) *harness.Process {
	b.T.Helper()
	b.Data = filepath.Join(b.Dir, "restored")
	flags = append(flags, b.reach...)
	b.MustRun(append([]string{"restore", "s3://test", "--sumdb", b.DB.Key(), "--data-dir", b.Data}, flags...)...)

	b.Upstream.Close()
	return b.Start(b.serve...)
}

// checkOwnSumDB verifies that the own checksum database of p has its records, and signs new ones.
func (b *releaseBucket) checkOwnSumDB(p *harness.Process, records int64) {
	b.T.Helper()
	b.WaitSigned(p, records)
	private := b.modules.private
	b.WantResponse(harness.CompanyLogin(p, b.token), companyLookup(private), http.StatusOK, b.Record(private))
	if err := b.Laptop(p.URL, nil).Run("mod download "+b.AddPrivate("open/fresh").String(), ""); err != nil {
		b.T.Error(err)
	}
}

// The bucket of a release serves a restore by this tree, and a node of this tree goes on with it.
func TestBucketOfRelease(t *testing.T) {
	t.Parallel()
	t.Run("restore", func(t *testing.T) {
		t.Parallel()
		b := newReleaseBucket(t)

		fetched := b.Vault.Count(zipAt(b.modules.private))
		p := b.restore()
		b.modules.check(p, b.token)
		if again := b.Vault.Count(zipAt(b.modules.private)); fetched == 0 || again != fetched {
			t.Errorf("the source sent the private zip %d times before the restore, and %d times in all", fetched, again)
		}
		b.uploads.check(p, "--data-dir", b.Data)
		b.checkOwnSumDB(p, b.records)
	})
	t.Run("upgrade", func(t *testing.T) {
		t.Parallel()
		b := newReleaseBucket(t)

		p, later := b.Start(b.serve...), b.AddPublic("later")
		zip := b.WantStatus(p, zipAt(later), http.StatusOK)
		b.WaitSigned(p, b.records+1)
		b.MustStop(p)

		p = b.restore()
		b.modules.check(p, b.token)
		b.WantResponse(p, zipAt(later), http.StatusOK, zip)
		b.uploads.check(p, "--data-dir", b.Data)
		b.checkOwnSumDB(p, b.records+1)
	})
}
