//go:build slow && releases

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Each release takes a minute or two to compile, so only "make releases" runs those between the
// first and the last.
func init() {
	recentReleases = append(recentReleases, harness.ThirdRelease, harness.FourthRelease, harness.FifthRelease,
		harness.SixthRelease, harness.SeventhRelease, harness.EighthRelease, harness.NinthRelease, harness.TenthRelease,
		harness.EleventhRelease)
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

func TestLateRollbackWithBucket(t *testing.T) {
	t.Parallel()
	testLateRollbackWithBucket(t, harness.FifthRelease)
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
