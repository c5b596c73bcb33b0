//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// While the upstream is down, @latest gives no older version than the mirror has listed, and the
// error's advice works. While the signing key is missing, it gives the newest signed version of a
// public and a private module.
func TestLatestInOutage(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	public, private := s.AddPublic("tool"), s.AddPrivate("open/plans")
	modules := []module.Version{public, private}
	release := func(version string) {
		s.Add(public.Path + "@" + version + "\n-- go.mod --\nmodule " + public.Path + "\n-- a.go --\npackage a\n")
		s.Vault.Add(private.Path + "@" + version + "\n-- go.mod --\nmodule " + private.Path + "\n-- a.go --\npackage a\n")
	}
	flags := []string{s.PrivateFlag(), "--list-ttl=1ms", "--no-look-ahead"}
	p := s.Start(slices.Concat(flags, []string{s.KeyFlag()})...)
	wantLatest := func(version string) {
		t.Helper()
		for _, m := range modules {
			if err := s.Laptop(p.URL, nil).Run("get "+m.Path+"@latest", "added "+m.Path+" "+version); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.WaitSigned(p, 0)
	wantLatest("v1.0.0")
	release("v1.1.0")
	if err := s.Laptop(p.URL, modules).Run("list -mod=mod -m -u all", public.Path+" v1.0.0 [v1.1.0]"); err != nil {
		t.Fatal(err)
	}

	s.Upstream.Down(true)
	err := s.Laptop(p.URL, nil).Run("get "+public.Path+"@latest", "")
	s.WantContains(fmt.Sprint(err), "v1.1.0.zip: 503", "use the stored v1.0.0", "/cached-only")
	for proxy, query := range map[string]string{p.URL: "@v1.0.0", p.URL + "/cached-only": "@latest"} {
		if err := s.Laptop(proxy, nil).Run("get "+public.Path+query, "added "+public.Path+" v1.0.0"); err != nil {
			t.Fatal(err)
		}
	}
	s.WantStatus(p, "/"+public.Path+"/@v/main.info", http.StatusServiceUnavailable)
	s.Upstream.Down(false)

	p.Kill()
	p = s.Start(flags...)
	release("v1.2.0")
	wantLatest("v1.1.0")

	s.Upstream.Down(true)
	s.Vault.Down(true)
	wantLatest("v1.1.0")
}
