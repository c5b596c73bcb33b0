//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The newest stored zip is often not the version that the go command gets.
func TestPagesNameTheVersionThatGoGets(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, "*")
	o.MustStop(o.centre)
	o.centre = o.Start(noPrefetch)
	o.connect()
	w := &factWorld{branchOffice: o}
	places := map[string]*harness.Process{atPrimary: o.centre, atEdge: o.startEdge("--list-ttl=1ms")}

	add := func(name, version, goMod string, stored ...string) {
		o.Add(fmt.Sprintf("example.com/%s@%s\n-- go.mod --\nmodule example.com/%[1]s\n%[3]s\n-- a.go --\npackage a\n",
			name, version, goMod))
		for _, p := range places {
			for _, suffix := range stored {
				o.WaitStatus(p, "/example.com/"+name+"/@v/"+version+suffix, http.StatusOK)
			}
		}
	}
	add("denied", "v1.0.0", "")
	add("denied", "v1.1.0", "", ".mod", ".zip")
	add("retracted", "v1.0.0", "")
	add("retracted", "v1.1.0", "", ".mod", ".zip")
	add("retracted", "v1.2.0", "retract [v1.1.0, v1.2.0]", ".mod")
	add("long", "v1.0.0", "", ".mod", ".zip")
	for minor := 1; minor < 10; minor++ {
		add("long", fmt.Sprintf("v1.%d.0", minor), "")
		add("nozip", fmt.Sprintf("v0.%d.0", minor), "")
	}
	add("long", "v1.10.0", "retract [v1.3.0, v1.10.0]")
	add("nozip", "v1.2.0", "", ".mod", ".zip")
	add("nozip", "v1.3.0", "", ".mod")
	add("app", "v1.0.0", "require example.com/nozip v1.2.0", ".mod", ".zip")
	add("refusedapp", "v1.0.0", "require example.com/nozip v1.3.0", ".mod", ".zip")
	add("advised", "v1.0.0", "", ".mod")
	add("advised", "v1.1.0", "", ".mod")
	add("advised", "v1.2.0", "", ".mod")
	add("advised", "v1.3.0", "retract v1.0.0", ".mod")
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", `rules: [{deny: example.com/denied, versions: v1.1.0},
  {deny: example.com/refusedapp}, {deny: example.com/advised, versions: v1.2.0}]`))

	for place, p := range places {
		at := func(name string) visit { return visit{w, p, "example.com/" + name} }
		o.WaitStatus(p, "/example.com/refusedapp/@v/v1.0.0.zip", http.StatusForbidden)

		for name, c := range map[string]struct{ latest, withZip string }{
			"denied": {"v1.0.0", "v1.1.0"}, "retracted": {"v1.0.0", "v1.1.0"}, "nozip": {"v1.3.0", "v1.2.0"},
			"long": {"v1.2.0", "v1.0.0"},
		} {
			o.Subtest(name+"/"+place, func(t *testing.T) {
				v := at(name)
				o.WaitFor("the go command", func() bool { return v.goList("-versions").Version == c.latest }, p.Output)

				for _, page := range []struct{ url, expr string }{
					{"/modules/" + v.path, `(?s).*(?:<span class="v">|Newest known: )(v[\d.]+)<.*go get PATH@latest`},
					{"/modules/" + v.path + "@" + c.withZip, `Newest known: (v[\d.]+)`},
					{"/modules/" + v.path + "?format=json", `"latest": "(v[\d.]+)"`},
					{"/dependents/" + v.path + "?format=json", `"latest": "(v[\d.]+)"`},
					{"/search?format=json&q=" + v.path, `"latest": "(v[\d.]+)"`},
					{"/search", `>PATH</a> <span class="soft mono">(v[\d.]+)`},
				} {
					if got := v.find(page.url, page.expr); got != c.latest {
						t.Errorf("%s names %q, want %s", page.url, got, c.latest)
					}
				}
				if got := v.find("/modules/"+v.path+"@"+c.latest, `Newest known: (v[\d.]+)`); got != "" {
					t.Errorf("the page of the latest version names %s as the latest", got)
				}
			})
		}

		o.Subtest("dependents/"+place, func(t *testing.T) {
			page := at("nozip").page("/dependents/example.com/nozip")
			o.WantContains(page, "Behind v1.3.0: 1.", "its v1.0.0 is refused")
			if strings.Contains(page, ">newest known<") {
				t.Errorf("a dependent has the newest known version:\n%s", page)
			}
		})
	}

	o.Subtest("the page of a refusal", func(t *testing.T) {
		v := visit{w, o.centre, "example.com/advised"}
		want := v.goList("-versions").Versions
		page := v.page("/refused/" + v.path + "@v1.2.0")

		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.3.0"} {
			isListed := strings.Contains(page, ">"+version+"</a>")
			if isListed != strings.Contains(fmt.Sprint(want), version) {
				t.Errorf("the page lists %s: %v, but the go command lists %v", version, isListed, want)
			}
		}
	})
}
