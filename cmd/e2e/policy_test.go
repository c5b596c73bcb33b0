//go:build long

package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

const policyLib = "/example.com/lib/@v/"

func publishVersion(s harness.PolicySite, version, goMod string) {
	s.Add("example.com/lib@" + version + "\n-- go.mod --\nmodule example.com/lib\n" + goMod + "\n-- pkg/p.go --\npackage pkg\n")
}

// runGoGet runs go get with an empty module cache, in a module that requires a version of the library.
func runGoGet(s harness.PolicySite, n *harness.Node, required string, args ...string) string {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), 2*time.Minute)
	defer cancel()
	s.Write("go.mod", "module app\n\ngo 1.21\n\nrequire example.com/lib "+required+"\n")
	s.Write("app.go", "package app\n\nimport _ \"example.com/lib/pkg\"\n")
	cmd := exec.CommandContext(ctx, "go", append([]string{"get"}, args...)...)
	cmd.Dir = s.Dir
	cmd.Env = append(s.Env(), "GOPATH="+s.T.TempDir(), "GOCACHE="+goCache(s.T), "GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local", "GOSUMDB="+s.DB.Key(), "GOPROXY="+n.URL)
	out, err := cmd.CombinedOutput()
	return fmt.Sprintf("%ssucceeded: %v", out, err == nil)
}

func TestPolicyWithTheGoCommand(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	for _, version := range []string{"v1.0.0", "v1.0.1", "v1.1.0", "v1.2.0"} {
		publishVersion(s, version, "")
	}
	publishVersion(s, "v1.3.0", "retract v1.2.0")
	s.Add("example.com/user@v1.0.0\n-- go.mod --\nmodule example.com/user\nrequire example.com/lib v1.0.1\n-- u.go --\npackage user\n")
	s.StartNodes()
	s.WaitVoters(3)
	a := s.WaitLeader()
	followers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == a })
	b, c := followers[0], followers[1]
	s.WaitView(b, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	s.WantContains(runGoGet(s, a, "v1.0.1", "."), "succeeded: true")

	// A second hold keeps v1.3.0 young, however slow the machine is.
	rules := "contact: security@example.com\nrules:\n- {hold: '*', for: 200ms}\n- {hold: '*', versions: v1.3, for: 7d}\n- advisories: " + filepath.Join(s.Dir, "feed.json") + "\n"
	file := s.Write("policy.yaml", rules)
	wantFailure(s.Cluster.Site, "--skip-feed-check", s.ArgsFor(b, "policy", "apply", file)...)
	wantFailure(s.Cluster.Site, "wrong.yaml: line 6", s.ArgsFor(b, "policy", "apply", s.Write("wrong.yaml", rules+"- hold: a.io"))...)
	s.Write("feed.json", `[{"id":"MAL-2030-1","summary":"steals credentials","affected":[{"package":{"ecosystem":"Go","name":"example.com/lib"},"versions":["1.0.1"]}]}]`)
	out, _, err := s.TryRun(s.ArgsFor(b, "policy", "test", file)...)
	s.WantContains(fmt.Sprint(out, err), "127.0.0.1", "example.com/lib@v1.0.1", "advisory MAL-2030-1", "exit status 1")
	applyAs := func(name, right string) []string {
		return []string{"policy", "apply", file, "--server", b.URL, "--token-file", s.Write(name, s.MustRun(s.ArgsFor(b, "token", "add", name, right)...))}
	}
	wantFailure(s.Cluster.Site, "is not an admin", applyAs("reader", "--read=*")...)
	s.WantContains(s.MustRun(applyAs("security", "--admin")...), "policy 1 is in force")
	s.WantContains(s.MustRun(s.ArgsFor(c, "policy", "apply", file)...), "policy 1 is unchanged")
	s.WantContains(s.MustRun(s.ArgsFor(c, "cluster", "audit")...), "security  policy apply: version 1")
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, policyLib+"v1.0.1.zip", 403)
		s.WaitStatus(n.Process, policyLib+"v1.2.0.info", 200)
	}

	s.WantContains(runGoGet(s, b, "v1.0.0", "example.com/lib/pkg@v1.0.1"), "succeeded: false", "rule: advisory MAL-2030-1", "reason: steals credentials", "since: 2",
		"newest allowed version: v1.1.0", "contact: security@example.com")
	refusal := runGoGet(s, b, "v1.0.1", "-u")
	s.WantContains(refusal, "succeeded: false", "run: go get ")
	advised := regexp.MustCompile(`run: go get (\S+)`).FindStringSubmatch(refusal)
	s.WantContains(runGoGet(s, b, "v1.0.1", advised[1]), "v1.0.1 => v1.1.0\n", "succeeded: true")
	s.WantContains(runGoGet(s, c, "v1.0.0", "-u"), "v1.0.0 => v1.1.0\n", "succeeded: true")
	s.WantContains(runGoGet(s, a, "v1.1.0", "example.com/user@v1.0.0"), "succeeded: true")
	s.WantContains(runGoGet(s, a, "v1.3.0", "."), "succeeded: false", "rule: hold * for 7d", "allowed from: 2")
	s.WantContains(s.MustRun(s.ArgsFor(c, "who", "example.com/lib@v1.0.1", "--csv")...), "127.0.0.1")
	if index := s.WantResponse(a.Process, "/index", 200, "v1.1.0"); strings.Contains(index, "v1.0.1") || strings.Contains(index, "v1.3.0") {
		t.Errorf("/index names a refused version: %s", index)
	}
	for line := range strings.Lines(s.WantResponse(a.Process, "/index?parts=1", 200, "v1.0.1")) {
		if strings.Contains(line, "v1.0.1") {
			s.WantContains(line, `"Parts":["mod"]`)
		}
	}

	s.MustStop(c.Process)
	s.Write("policy.yaml", rules+`waivers:
- {module: example.com/lib, owner: platform, reason: reviewed, until: 2199-01-01}
- {module: example.com/lib, rule: MAL-2030-1, owner: security, reason: false alarm, until: 2199-01-01}
`)
	s.RunUnconfirmed(s.ArgsFor(a, "policy", "apply", file)...)
	s.WantContains(s.MustRun(s.ArgsFor(b, "policy", "show", "1")...)+"end", rules+"end")
	s.WantContains(runGoGet(s, b, "v1.0.0", "-u"), "v1.0.0 => v1.3.0\n", "succeeded: true")

	// A node that reaches neither its peers nor its feed keeps its current policy. It gets the new
	// policy when it reaches its peers again.
	s.MustStop(b.Process)
	a.Kill()
	s.Write("feed.json", "")
	s.Launch(c)
	s.WaitFor("the client port of the lone node", func() bool {
		conn, err := net.Dial("tcp", strings.TrimPrefix(c.URL, "http://"))
		return err == nil && conn.Close() == nil
	}, func() string { return "closed" })
	s.WaitStatus(c.Process, policyLib+"v1.0.1.zip", 403)
	s.WantResponse(c.Process, policyLib+"v1.0.1.zip", 403, "(policy 1)")
	s.StartNodes(b)
	s.WaitStatus(c.Process, policyLib+"v1.0.1.zip", 200)
}

func TestRestoreKeepsALaterPolicy(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 1)}
	s.Nodes[0].Extra = append(s.Nodes[0].Extra, "--bootstrap-expect=1")
	s.StartNodes()
	n, backup := s.WaitLeader(), filepath.Join(s.Dir, "backup")
	s.WaitView(n, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	s.MustRun(s.ArgsFor(n, "backup", backup)...)
	s.MustRun(s.ArgsFor(n, "policy", "apply", s.Write("policy.yaml", "rules: [{deny: example.com}]"))...)
	s.MustStop(n.Process)
	s.WantContains(s.MustRun(restoreArgs(s.Cluster.Site, backup, n.Dir, "--replace")...), "kept from the old data: policy 1")
}

func TestPolicyCommandsSayWhatChanges(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	old, lib := s.AddPublic("banned"), s.AddPublic("lib")
	p := s.Start()
	s.WantStatus(p, zipAt(old), 200)
	s.WantStatus(p, zipAt(lib), 200)
	says := func(args ...string) string {
		out, warnings, _ := s.TryRun(append(args, "--data-dir", s.Data)...) // the output shows a failure
		return out + warnings
	}
	denying := func(patterns string) string { return s.Write("p.yaml", "rules:\n- deny: "+patterns+"\n") }

	s.Subtest("a rule for a package gets a warning", func(t *testing.T) {
		s.WantContains(says("policy", "apply", denying(lib.Path+"/weak")), "its module "+lib.Path+" is still served")
	})

	s.Subtest("apply names a dropped rule", func(t *testing.T) {
		s.WantContains(says("policy", "apply", denying(old.Path)), "drops or changes the rule {deny: "+lib.Path+"/weak}")
	})

	both := old.Path + ", " + lib.Path
	s.Subtest("test names only the new refusals", func(t *testing.T) {
		s.MustRun("policy", "test", denying(old.Path), "--data-dir", s.Data)
		s.WantContains(says("policy", "test", denying(old.Path)), old.String(), "already refuses all")
		got, want := says("policy", "test", denying(both)), "are new:\n  "+lib.String()+"\n"
		if !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end in %q", got, want)
		}
	})

	s.Subtest("the advised line keeps a waiver, and opens nothing else", func(t *testing.T) {
		request := says("waiver", "request", old.String(), "--reason", "urgent")
		says("waiver", "approve", regexp.MustCompile(`\b[0-9a-f]{8}\b`).FindString(request), "--until", "14d")
		_, line, _ := strings.Cut(lineWith(t, says("policy", "apply", denying(both), "--replaces=3"), "withdraws"), "add under waivers: ")
		s.WaitStatus(p, zipAt(old), 403)

		says("policy", "apply", denying(both+"\nwaivers:\n"+line))
		s.WaitStatus(p, zipAt(old), 200)
		s.WantStatus(p, zipAt(lib), 403)
	})

	s.Subtest("the advice of remove for a package removes only its module", func(t *testing.T) {
		says("policy", "apply", s.Write("p.yaml", "rules: []"), "--replaces=5")
		s.WantContains(says("remove", lib.Path+"/weak@"+lib.Version, "--reason", "weak"), "remove "+lib.String()+",")
		s.WaitStatus(p, zipAt(lib), 200)

		says("remove", lib.String(), "--reason", "weak")
		s.WaitStatus(p, zipAt(lib), 403)
		s.WantStatus(p, zipAt(old), 200)
	})
}
