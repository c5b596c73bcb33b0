//go:build slow

package e2e

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// companyData is state that a cluster must keep through an upgrade: a private module, tokens, a
// policy, a removal and an own checksum database.
type companyData struct {
	*harness.Company
	old                      *harness.Site // runs the commands of the old release
	private, denied, removed module.Version
	token, revoked           string
	uploads                  *uploadData
	backup                   string                 // made by the old release
	laptop                   *harness.CompanyLaptop // remembers the tree heads that it has seen
}

// startCompany starts three nodes of the last release, and creates the state with its commands.
func startCompany(t *testing.T) *companyData {
	t.Helper()
	s := harness.NewCompany(t, 3)
	old, n := releaseSite(s.Site, harness.LastRelease), s.Nodes[0]
	s.Source = append(s.Source, s.KeyFlag(), privateFlagWithUploads(s))
	runRelease(s.Cluster, old.Bin)

	d := &companyData{Company: s, old: old, backup: filepath.Join(s.Dir, "old-backup"),
		private: s.AddPrivate("plans"), denied: s.AddPublic("denied"), removed: s.AddPublic("removed")}
	s.WaitTreeSize(n.Process) // so the feature level has risen
	d.token, d.revoked = d.addToken(d.old, n, "dev"), d.addToken(d.old, n, "former")
	for _, m := range []module.Version{d.private, d.denied, d.removed} {
		s.WantStatus(harness.CompanyLogin(n.Process, d.token), harness.ArtifactPath(m, artifact.Zip), http.StatusOK)
	}
	d.old.MustRun(s.ArgsFor(n, "token", "revoke", "former")...)
	d.old.MustRun(s.ArgsFor(n, "policy", "apply", s.Write("policy.yaml", "rules: [{deny: example.com/denied, reason: suspicion}]"))...)
	d.old.MustRun(s.ArgsFor(n, "remove", d.removed.String(), "--reason", "licence")...)
	d.uploads = seedUploads(s, d.old, n.Process, s.ArgsFor(n)...)
	d.old.MustRun(s.ArgsFor(n, "backup", d.backup)...)
	d.laptop = s.Laptop(n.URL, []module.Version{s.AddPrivate("open/lib"), s.AddPublic("lib")})
	if err := d.laptop.Download(); err != nil {
		s.T.Fatal(err)
	}
	return d
}

func (d *companyData) addToken(commands *harness.Site, n *harness.Node, name string) string {
	d.T.Helper()
	return strings.TrimSpace(commands.MustRun(d.ArgsFor(n, "token", "add", name, "--read", harness.CompanyHost)...))
}

// check verifies the state on every node, and changes it with the commands of both releases.
func (d *companyData) check(step string) {
	d.T.Helper()
	zip := harness.ArtifactPath(d.private, artifact.Zip)
	first, last := d.Nodes[0], d.Nodes[len(d.Nodes)-1]
	added := []string{d.addToken(d.old, first, step+"-old"), d.addToken(d.Site, last, step+"-new")}
	for _, n := range d.Nodes {
		for _, token := range append(added, d.token) {
			d.WaitStatus(harness.CompanyLogin(n.Process, token), zip, http.StatusOK)
		}
		if d.WantStatus(harness.CompanyLogin(n.Process, d.token), zip, http.StatusOK) != string(d.Vault.Artifact(d.private, artifact.Zip)) {
			d.T.Errorf("%s: %s serves another zip of %s", step, n.Name, d.private)
		}
		d.WantResponse(harness.CompanyLogin(n.Process, d.token), companyLookup(d.private), http.StatusOK,
			d.Record(d.private))
		d.WantStatus(n.Process, zip, http.StatusUnauthorized)
		d.WantStatus(harness.CompanyLogin(n.Process, d.revoked), zip, http.StatusUnauthorized)
		d.WantResponse(n.Process, harness.ArtifactPath(d.denied, artifact.Zip), http.StatusForbidden, "suspicion")
		d.WantResponse(n.Process, harness.ArtifactPath(d.removed, artifact.Zip), http.StatusForbidden, "licence")
		d.uploads.check(n.Process, d.ArgsFor(n)...)

		// The go command proves that the new head extends the one that it remembers.
		fresh := d.AddPrivate("open/" + step + "-" + n.Name)
		if err := d.laptop.Run("mod download "+fresh.String(), "", "GOPROXY="+n.URL); err != nil {
			d.T.Errorf("%s: through %s: %v", step, n.Name, err)
		}
	}
	d.MustRun(d.ArgsFor(last, "backup", d.backup)...) // adds to the old release's directory
	if n := d.UpstreamRequests(harness.CompanyHost); n != 0 {
		d.T.Errorf("%s: the public upstream was asked for private modules %d times", step, n)
	}
}

// checkOldBackup has this release restore the generation that the old release made, and has the
// old release back up the upgraded cluster.
func (d *companyData) checkOldBackup() {
	d.T.Helper()
	all, err := filepath.Glob(filepath.Join(d.backup, "generations", "2*"))
	if err != nil || len(all) < 2 {
		d.T.Fatalf("generations: %q, %v", all, err)
	}
	d.WantContains(d.MustRun("restore", "--check", d.backup, "--generation", filepath.Base(all[0]), "--sumdb", d.DB.Key()), "the backup is good")

	out, code := d.old.RunWithExitCode(d.ArgsFor(d.Nodes[0], "backup", d.backup)...)
	if code != 0 && !strings.Contains(out, "upgrade the CLI") {
		d.T.Errorf("backup by the old CLI: got %q, want a backup or the advice to upgrade the CLI", out)
	}
}

// peopleData is more state: a personal token, a waiver and the signing key.
type peopleData struct {
	company          *companyData
	personal, waiver string // the token's secret, and the waiver's id
	waived           module.Version
	signingKey       string
}

// seedPeople creates the state with the old release, which all nodes run.
func seedPeople(d *companyData) *peopleData {
	d.T.Helper()
	n := d.Nodes[0]
	p := &peopleData{company: d, personal: personalToken(d.T, n.Process, d.token, "laptop"),
		waived:     d.Add("example.com/denied@v1.1.0\n-- go.mod --\nmodule example.com/denied\n"),
		signingKey: d.old.MustRun(d.ArgsFor(n, "signing-key")...)}

	var asked struct{ ID string }
	out := d.old.MustRun("waiver", "request", p.waived.String(), "--reason", "a fix", "--json",
		"--server", n.URL, "--token-file", d.Write("personal-token", p.personal))
	if err := json.Unmarshal([]byte(out), &asked); err != nil {
		d.T.Fatal(err)
	}
	p.waiver = asked.ID
	d.old.MustRun(d.ArgsFor(n, "waiver", "approve", p.waiver, "--until", "14d")...)
	return p
}

// check verifies the state on every node.
func (p *peopleData) check() {
	d := p.company
	d.T.Helper()
	for _, n := range d.Nodes {
		person := harness.CompanyLogin(n.Process, p.personal)
		d.WantStatus(person, zipAt(d.private), http.StatusOK)
		d.WantResponse(person, "/v1/waivers", http.StatusOK, p.waiver)
		d.WantStatus(n.Process, zipAt(p.waived), http.StatusOK)
	}
	d.WantContains(d.MustRun(d.ArgsFor(d.Nodes[0], "signing-key")...), p.signingKey)
}
