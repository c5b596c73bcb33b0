//go:build slow && releases

package e2e

import (
	"net/http"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// Each release takes a minute or two to compile, so only "make releases" runs those between the
// first and the last.
func init() {
	recentReleases = append(recentReleases,
		harness.ThirdRelease, harness.FourthRelease, harness.FifthRelease, harness.SixthRelease, harness.SeventhRelease)
}

func TestRollingUpgradeFromSecondRelease(t *testing.T) {
	t.Parallel()
	data := startCompany(t, harness.SecondRelease)
	upgrade(data.Cluster, data.release, func(step string) {
		if step == "mixed" {
			data.checkNewerPolicy()
		}
		data.check(step)
	})
	data.checkOldBackup()
}

// The steps are those of "Roll back" in docs/upgrade.md.
func TestLateRollbackWithBucket(t *testing.T) {
	t.Parallel()
	b := newReleaseBucket(t, harness.FifthRelease)
	before := time.Now().Format(time.RFC3339Nano)

	p := b.Start(b.serve...)
	b.WantStatus(p, zipAt(b.AddPublic("later")), http.StatusOK)
	b.WaitSigned(p, b.records+1)
	b.MustStop(p)

	b.Data = filepath.Join(b.Dir, "restored")
	old := releaseSite(t, b.Site, harness.FifthRelease)
	old.MustRun(append([]string{"restore", "s3://test", "--at", before, "--sumdb", b.DB.Key(), "--data-dir", b.Data},
		b.reach...)...)

	p = old.Start(b.serve...)
	b.checkOwnSumDB(p, b.records+1)
	poll.WaitFor(t, "the old release is healthy, and owns the bucket", func() bool {
		_, code := old.RunWithExitCode(append([]string{"restore", "s3://test", "--check", "--sumdb", b.DB.Key()}, b.reach...)...)
		status, _ := old.RunWithExitCode("status", "--data-dir", b.Data)
		return code == 0 && regexp.MustCompile(`(?m)^health +ok`).MatchString(status)
	})
}

func TestLicenceRuleStopsEdgeOfRelease(t *testing.T) {
	t.Parallel()
	forReleases(t, []string{harness.ThirdRelease, harness.FourthRelease}, func(t *testing.T, commit string) {
		old, current := releaseBinaries(t, commit)
		o := newOfficeOf(t, current)
		unlicensed := zipAt(o.AddPublic("lib"))
		edge := o.startEdgeOf(old)
		o.WantStatus(edge, unlicensed, http.StatusOK)

		policy := o.Write("policy.yaml", "rules: [{licenses: MIT}]")
		for _, verb := range []string{"test", "apply"} {
			out, _ := o.Site.RunWithExitCode("policy", verb, policy, "--data-dir", o.Data)
			o.WantContains(out, `edge office is too old for "licenses"`)
		}
		o.WaitStatus(edge, unlicensed, http.StatusServiceUnavailable)
		o.WantResponse(edge, unlicensed, http.StatusServiceUnavailable, "upgrade")
	})
}
