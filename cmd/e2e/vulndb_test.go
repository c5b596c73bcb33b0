//go:build long

package e2e

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

const (
	publicAdvisory  = "GO-2026-0001"
	companyAdvisory = "ACME-1" // about a public module
	shopAdvisory    = "GO-2026-9001"
	hrAdvisory      = "GO-2026-9002"
)

// vulnDBFlag writes a vulnerability database to which the company has added its own advisories.
func vulnDBFlag(s *harness.Company) string {
	const modified = `"modified":"2026-01-02T03:04:05Z"`
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	add := func(name, text string) {
		w, _ := z.Create(name) // a buffer cannot fail
		io.WriteString(w, text)
	}

	var modules, all []string
	for path, ids := range map[string][]string{"example.com/lib": {publicAdvisory, companyAdvisory},
		harness.CompanyHost + "/shop": {shopAdvisory}, harness.CompanyHost + "/hr": {hrAdvisory}} {
		var rows []string
		for _, id := range ids {
			rows = append(rows, fmt.Sprintf(`{"id":%q,%s}`, id, modified))
			add("ID/"+id+".json", fmt.Sprintf(`{"id":%q,%s,"database_specific":{},"affected":[{"package":{"name":%q,"ecosystem":"Go"},`+
				`"ranges":[{"type":"SEMVER","events":[{"introduced":"0"}]}]}]}`, id, modified, path))
		}
		modules = append(modules, fmt.Sprintf(`{"path":%q,"vulns":[%s]}`, path, strings.Join(rows, ",")))
		all = append(all, rows...)
	}

	add("index/db.json", "{"+modified+"}")
	add("index/modules.json", "["+strings.Join(modules, ",")+"]")
	add("index/vulns.json", "["+strings.Join(all, ",")+"]")
	z.Close()
	return "--vulndb=" + s.Write("vulndb.zip", archive.String())
}

// namedAdvisories returns the advisories that a text names.
func namedAdvisories(text []byte) string {
	var found []string
	for _, id := range []string{publicAdvisory, companyAdvisory, shopAdvisory, hrAdvisory} {
		if bytes.Contains(text, []byte(id)) {
			found = append(found, id)
		}
	}
	return strings.Join(found, " ")
}

// wantAdvisories checks that each way into the database leads a client to exactly these advisories.
func wantAdvisories(t *testing.T, p *harness.Process, ids ...string) {
	t.Helper()
	for _, files := range [][]string{{"index/modules.json"}, {"index/modules.json.gz"}, {"index/vulns.json.gz"}, {"vulndb.zip"},
		{"ID/" + publicAdvisory + ".json.gz", "ID/" + companyAdvisory + ".json", "ID/" + shopAdvisory + ".json", "ID/" + hrAdvisory + ".json.gz"},
	} {
		var text []byte
		for _, file := range files {
			_, body, err := harness.Fetch(p.URL + "/vulndb/" + file)
			if z, notZipped := gzip.NewReader(bytes.NewReader(body)); notZipped == nil {
				body, err = io.ReadAll(z)
			}
			if err != nil {
				t.Fatal(err)
			}
			text = append(text, body...)
		}

		if got := namedAdvisories(text); got != strings.Join(ids, " ") || bytes.Contains(text, []byte(harness.CompanyHost+"/hr")) {
			t.Errorf("%s has %q, want %q and no other module", files, got, ids)
		}
	}
}

func TestVulnDBHidesPrivateAdvisories(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	token, database := o.AddReadToken("ci", harness.CompanyHost+"/shop"), vulnDBFlag(o.Company)

	o.MustStop(o.centre)
	o.startCentre(database)
	o.WaitStatus(o.centre, "/vulndb/index/db.json", http.StatusOK)
	wantAdvisories(t, o.centre, publicAdvisory, companyAdvisory)

	o.MustStop(o.centre)
	o.startCentre(database, "--require-login")
	for _, p := range []*harness.Process{o.centre, o.startEdge()} {
		o.WaitStatus(p, "/vulndb/index/db.json", http.StatusOK)
		wantAdvisories(t, p, publicAdvisory)
		wantAdvisories(t, harness.CompanyLogin(p, token), publicAdvisory, companyAdvisory, shopAdvisory)
		o.WantStatus(harness.CompanyLogin(p, "mmt_p_WRONG"), "/vulndb/vulndb.zip", http.StatusUnauthorized)
	}
}
