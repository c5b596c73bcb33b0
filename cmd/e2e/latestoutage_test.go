//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// While the signing key is missing, @latest gives the newest signed version of a public and a private
// module.
func TestLatestWithoutSigningKey(t *testing.T) {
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

	p.Kill()
	p = s.Start(flags...)
	release("v1.1.0")
	wantLatest("v1.0.0")

	s.Upstream.Down(true)
	s.Vault.Down(true)
	wantLatest("v1.0.0")
}

// The go command falls back after a 403 too if the proxies are joined by "|".
func TestRecipeForLatestInOutage(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	const tool = "example.com/tool"
	release := func(version string) {
		s.Add(tool + "@" + version + "\n-- go.mod --\nmodule " + tool + "\n-- a.go --\npackage a\n")
	}
	p := s.Start(s.KeyFlag(), "--list-ttl=1ms", "--retry-for=0s", "--no-look-ahead")
	s.WaitSigned(p, 0)

	recipe := regexp.MustCompile(`GOPROXY='(.*cached-only)'`).FindStringSubmatch(harness.ReadDoc(t, "how-it-works.md"))
	proxies := strings.ReplaceAll(recipe[1], "https://goproxy.example.com", p.URL)
	get := func(query, want string) error {
		return s.Laptop(proxies, nil).Run("get "+tool+query, "added "+tool+" "+want)
	}
	wantLatest := func(want string) {
		t.Helper()
		if err := get("@latest", want); err != nil {
			t.Fatal(err)
		}
	}

	for _, version := range []string{"v1.0.0", "v1.1.0"} {
		release(version)
		wantLatest(version)
	}
	release("v1.2.0")
	s.WantStatus(p, "/"+tool+"/@v/v1.2.0.mod", http.StatusOK)
	s.WantResponse(p, "/"+tool+"/@v/list", http.StatusOK, "v1.2.0")

	s.Upstream.Down(true)
	wantLatest("v1.1.0")

	s.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{deny: "+tool+", versions: v1.1.0}]"), "--data-dir", s.Data)
	wantLatest("v1.0.0")
	s.WantContains(fmt.Sprint(get("@v1.1.0", "v1.1.0")), "403 Forbidden", "refused by the rule")
}
