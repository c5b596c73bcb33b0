//go:build long

package server

import (
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/replicate/catalog"
)

// writeVulnDB writes a Go vulnerability database. The advisory GO-2030-N is about the modules in about[N].
func (s *transferSite) writeVulnDB(about ...[]string) (file string) {
	files := map[string]string{"index/db.json": "{}"}
	var modules, vulns []string
	for i, paths := range about {
		id := fmt.Sprint("GO-2030-", i)
		var affected []string
		for _, path := range paths {
			modules = append(modules, fmt.Sprintf(`{"path":%q,"vulns":[{"id":%q}]}`, path, id))
			affected = append(affected, fmt.Sprintf(`{"package":{"ecosystem":"Go","name":%q},"versions":["1.0.0"]}`, path))
		}
		vulns = append(vulns, fmt.Sprintf(`{"id":%q}`, id))
		files["ID/"+id+".json"] = fmt.Sprintf(`{"id":%q,"summary":"a flaw in %s","affected":[%s]}`,
			id, strings.Join(paths, " and "), strings.Join(affected, ","))
	}
	files["index/modules.json"] = "[" + strings.Join(modules, ",") + "]"
	files["index/vulns.json"] = "[" + strings.Join(vulns, ",") + "]"

	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, text := range files {
		w, err := z.Create(name)
		s.must(err)
		fmt.Fprint(w, text)
	}
	s.must(z.Close())

	file = filepath.Join(s.dir, "vulndb.zip")
	s.must(os.WriteFile(file, b.Bytes(), 0o600))
	return file
}

func TestEdgeShowsTheAdvisoriesThatItsPrimaryShows(t *testing.T) {
	withTransfers(t, func(s *transferSite) {
		// The pattern's fingerprint matches the public corp.example/tools too.
		const pattern, secret, similar = "corp.example/[rs]*", "corp.example/secret", "corp.example/tools"
		shared := s.release("example.com/shared", kib).Version
		db := s.writeVulnDB([]string{secret}, []string{similar}, []string{"example.com/m"}, []string{shared.Path, secret})

		primary := s.machine("a1", "--upstream", "http://"+simUpstream, "--vulndb", db, "--peer-listen=127.0.0.1:3002")
		primary.private = privateOf(fmt.Sprintf("[%q]", pattern))
		s.startAlone(primary)
		edge := s.edgeOf(primary)

		admin := visitor{t: s.t, node: primary, secret: s.addToken(primary, catalog.Token{Name: "ops", Admin: true})}
		admin.want(http.StatusOK, "POST /v1/policy", fmt.Sprintf(`{"text":"rules: [{advisories: %s, refuse: all}]"}`, db))
		time.Sleep(15 * time.Second) // until the edge has the policy

		for _, n := range []*simNode{primary, edge} {
			client := visitor{t: s.t, node: n}
			for i, status := range []int{http.StatusNotFound, http.StatusOK, http.StatusOK, http.StatusNotFound} {
				client.want(status, fmt.Sprintf("GET /vulndb/ID/GO-2030-%d.json", i), "")
			}

			for _, body := range []string{
				client.want(http.StatusOK, "GET /vulndb/index/modules.json", "", similar),
				client.want(http.StatusOK, "GET /vulndb/vulndb.zip", "", similar),
				client.want(http.StatusForbidden, "GET "+zipPath(shared), "", "GO-2030-3"),
			} {
				if strings.Contains(body, secret) {
					s.t.Errorf("%s names the secret module:\n%q", n.name, body)
				}
			}
		}
	})
}
