//go:build long

package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

// Two entries lead to one repository. Rules and removals hold under both paths.
func TestRulesReachSecondEntry(t *testing.T) {
	t.Parallel()
	o := &branchOffice{Company: harness.NewCompany(t, 0)}
	p := harness.CompanyLogin(o.Start(o.PrivateFlag(twinEntries(gittest.New(t))...)), o.AddReadToken("all", "*"))

	for named, other := range map[string]string{vanityModule: hiddenTwin, hiddenTwin: vanityModule} {
		zip := zipAt(tagOf(other, 0))
		o.WantStatus(p, zip, http.StatusOK)

		deny := fmt.Sprintf("rules: [{deny: %s, versions: v1.0.0}]\n", named)
		o.runAtCentre("policy", "apply", o.Write("policy.yaml", deny))
		if body := o.WantResponse(p, zip, http.StatusForbidden, "deny"); strings.Contains(body, named) {
			t.Errorf("the refusal names the other path: %s", body)
		}
		if list := o.WantStatus(p, "/"+other+"/@v/list", http.StatusOK); list != "v1.1.0\n" {
			t.Errorf("the list of %s is %q", other, list)
		}

		waiver := fmt.Sprintf("waivers: [{module: %s, versions: v1.0.0, owner: team, reason: urgent, until: %s}]",
			other, time.Now().AddDate(0, 0, 7).Format(time.DateOnly))
		o.runAtCentre("policy", "apply", o.Write("policy.yaml", deny+waiver))
		o.WantStatus(p, zip, http.StatusOK)
		o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: []"))

		o.runAtCentre("remove", named+"@v1.0.0", "--reason", "a secret", "--yes")
		o.WantResponse(p, zip, http.StatusForbidden, "a secret")
		poll.WaitFor(t, "the erasure of the zip", func() bool { return len(harness.StoredBlobs(t, o.Data)) == 0 })
		o.runAtCentre("remove", named+"@v1.0.0", "--reason", "a mistake", "--undo")
	}
}

// A fetch without a quorum leaves a zip without a manifest, before or after the removal.
func TestRemovalErasesUncommittedZip(t *testing.T) {
	t.Parallel()
	o := &branchOffice{Company: harness.NewCompany(t, 0)}
	o.dir = o.Data
	o.Start(o.PrivateFlag())
	secret, other := o.AddPrivate("secret"), o.AddPrivate("other")
	leave := func(zip []byte) {
		digest := artifact.RefOf(zip).Digest.String()
		dir := filepath.Join(o.Data, "blobs", "sha256", digest[:2])
		if err := cmp.Or(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, digest), zip, 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	leave(o.Vault.Artifact(other, artifact.Zip))
	leave(o.Vault.Artifact(secret, artifact.Zip))
	o.runAtCentre("remove", secret.String(), "--reason", "a secret", "--yes")
	poll.WaitFor(t, "the erasure of the zip", func() bool { return !o.hasZip(secret, o.Vault) })

	leave(o.Vault.Artifact(secret, artifact.Zip))
	o.runAtCentre("gc")
	if o.hasZip(secret, o.Vault) || !o.hasZip(other, o.Vault) {
		t.Errorf("after gc, the node has %q", harness.StoredBlobs(t, o.Data))
	}
}
