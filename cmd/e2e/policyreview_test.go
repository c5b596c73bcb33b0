//go:build long

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

func TestPolicyNamesModulesWithoutAVersion(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 1)}
	publishVersion(s, "v1.0.0", "")
	publishVersion(s, "v1.1.0", "")
	s.Add("example.com/crypto@v0.1.0\n-- go.mod --\nmodule example.com/crypto\n")
	s.Nodes[0].Extra = append(s.Nodes[0].Extra, "--bootstrap-expect=1")
	s.StartNodes()
	n := s.WaitLeader()
	s.WaitView(n, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	s.WantStatus(n.Process, policyLib+"v1.0.0.zip", 200)
	s.WantStatus(n.Process, "/example.com/crypto/@v/v0.1.0.zip", 200)
	const entry = `{"id":%q,"affected":[{"package":{"name":%q},"ranges":[{"events":[{"introduced":"0"},{"fixed":%q}]}]}]}`
	feed := s.Write("feed.json", fmt.Sprintf(entry+entry+entry,
		"GO-2030-1", "example.com/crypto", "", "GO-2030-2", "example.com/lib", "1.1.0", "GO-2030-3", "example.com/lib/pkg", ""))
	says := func(args ...string) string {
		out, warnings, _ := s.TryRun(s.ArgsFor(n, args...)...)
		return out + warnings
	}

	const none, doubt = " has no allowed version left", "GO-2030-3 names example.com/lib/pkg, which may be a package"
	for _, command := range []string{"test", "apply"} {
		out := says("policy", command, s.Write("all.yaml", "rules: [{advisories: "+feed+"}]"))
		s.WantContains(out, "warning: example.com/crypto"+none, "refuse: fixable", doubt)
		if strings.Contains(out, "lib"+none) {
			t.Errorf("policy %s overlooks a version that is not stored:\n%s", command, out)
		}
	}
	s.WantContains(says("policy", "test", s.Write("hold.yaml", "rules: [{advisories: "+feed+"}, {hold: '*', for: 7d}]")), "example.com/lib"+none)

	file := s.Write("fixable.yaml", "rules: [{advisories: "+feed+", refuse: fixable}]")
	out := says("policy", "test", file)
	s.WantContains(out, "example.com/lib@v1.0.0", "advisory GO-2030-2")
	if strings.Contains(out, "example.com/crypto") {
		t.Errorf("a module without a fix would be refused:\n%s", out)
	}
	s.WantContains(says("policy", "apply", file), "policy 2 is in force")
	s.WaitStatus(n.Process, policyLib+"v1.0.0.zip", 403)
	s.WantStatus(n.Process, "/example.com/crypto/@v/v0.1.0.zip", 200)
	s.WantContains(says("policy", "show"), doubt)
	s.WantContains(says("affected", "GO-2030-3"), doubt)

	s.MustRun(s.ArgsFor(n, "remove", "example.com/lib@v1.1.0", "--reason", "licence")...)
	s.WaitStatus(n.Process, policyLib+"v1.0.0.zip", 200) // the only fixed version was removed
}
