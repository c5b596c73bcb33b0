//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
)

func TestStrangersReadNoPrivateNames(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, "*")
	const pattern = "git.example.test/" + secretWord
	secret := o.Vault.Add(harness.CompanyArchive(pattern))
	o.MustStop(o.centre)
	o.centre = o.Start(o.PrivateFlag(fmt.Sprintf("{match: %s, upstream: %q}", pattern, o.Vault.URL())))
	o.connect()
	token := o.AddReadToken("ci", pattern)
	o.WantStatus(harness.CompanyLogin(o.centre, token), zipAt(secret), http.StatusOK)

	// The edge with --keep-all cannot copy the zip, and so lists the version in its status.
	o.forged.Store(zipAt(secret), []byte("no zip"))
	cache := o.startEdge()
	o.dir = filepath.Join(o.Dir, "keep-all")
	keepAll := o.waitReady(o.launch("--edge", o.link.URL, "--keep-all", "--peer-listen", "localhost:0"))
	o.WaitFor("the version that the edge lacks", func() bool {
		_, body := o.Get(harness.CompanyLogin(keepAll, token), "/status")
		return strings.Contains(body, `"path": "`+pattern)
	}, keepAll.Output)

	for _, site := range []*harness.Process{o.centre, cache, keepAll} {
		for _, p := range []*harness.Process{site, harness.CompanyLogin(site, "wrong")} {
			for _, path := range []string{"/", "/?format=json", "/metrics", "/status", "/health", "/index?private=1",
				"/modules/", "/search?q=git", "/readyz?writes", "/signin", api.ShowSetup.Path} {
				for _, accept := range []string{"*/*", "text/html"} {
					_, body, err := harness.CompanyGet(t.Context(), p, path, "Accept", accept)
					if err != nil {
						t.Fatal(err)
					}
					if strings.Contains(string(body), secretWord) {
						t.Errorf("%s%s names a private module without a valid token:\n%s", site.URL, path, body)
					}
				}
			}
		}

		o.WantContains(o.WantStatus(site, api.ShowSetup.Path, http.StatusOK), harness.CompanyHost+"/open", `"partial": true`)
		o.WantResponse(harness.CompanyLogin(site, token), api.ShowSetup.Path, http.StatusOK, pattern)
	}

	o.WantContains(o.WantStatus(o.centre, "/", http.StatusOK), harness.CompanyHost+"/open", "after you sign in")
	o.WantContains(o.WantStatus(o.centre, "/metrics", http.StatusOK), `match="entry 3"`, `match="`+harness.CompanyHost+`"`)
	o.WantResponse(o.centre, "/status", http.StatusOK, `"entry 3"`)
	for _, path := range []string{"/", "/metrics", "/status"} {
		o.WantResponse(harness.CompanyLogin(o.centre, token), path, http.StatusOK, pattern)
	}
}
