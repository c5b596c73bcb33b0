package setup

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/policy"
)

func TestWithJoin(t *testing.T) {
	t.Parallel()
	const before, after = "zone: join\n# machines\n", "\n# five\nvoters: 5\n"
	for _, join := range []string{"join: a:1\n", "join:\n- a:1\n# gone\n- c:1\n", "\"join\": [\n  a:1,\n]\n"} {
		for _, rest := range []string{after, ""} {
			want := before + "join:\n  - a:1\n  - b:1\n" + rest
			if got := withJoin(before+join+rest, []string{"a:1", "b:1"}); got != want {
				t.Errorf("%q becomes %q, want %q", join, got, want)
			}
		}
	}
}

func joinIn(t *testing.T, dir string) []string {
	return must(parseSettings(settingsName, tree(t, dir)[settingsName])).Cluster.Join
}

func TestReplaceTheFirstMachineAfterGrowing(t *testing.T) {
	t.Parallel()
	dir := newSetup(t, answers(t, "--name goproxy.example.com --nodes go.eu.example.com"))
	first := newMachine(t, "go.eu")
	name := first.install(dir).Node
	stale, grown := copyOf(t, dir), copyOf(t, dir)
	second := newMachine(t, "go.us", first)
	second.install(grown)

	both := []string{"go.eu.example.com:3001", "go.us.example.com:3001"}
	first.cluster.Addresses = both
	if done := first.install(dir); done.Node != name {
		t.Errorf("the node %s is now called %s", name, done.Node)
	}
	for _, place := range []string{dir, grown, first.Etc, second.Etc} {
		if got := joinIn(t, place); !slices.Equal(got, both) {
			t.Errorf("%s has the machines %q", place, got)
		}
	}
	newMachine(t, "go.eu", second).install(grown)

	m := newMachine(t, "go.eu", second)
	m.refuses(stale, "--join HOST")
	m.cluster.Addresses = both
	_, err := m.Install(t.Context(), copyOf(t, stale), Options{Node: m.host, Join: []string{"mistyped", second.host}})
	if err != nil || !slices.Equal(joinIn(t, m.Etc), both) {
		t.Errorf("with --join: %v", err)
	}

	// After the loss of its data disk, the machine still knows the others.
	m.running = false
	m.install(stale)

	write(t, m.path(settingsName), withJoin(tree(t, m.Etc)[settingsName], append(both, "dns:all.example.com:3001")))
	m.refuses(stale, "exists and differs")
}

func TestRerunNamesAnEditedPolicy(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, production)), newMachine(t, "a")
	a.cluster.Policy = tree(t, dir)[policyName]
	a.install(dir)

	for name, text := range tree(t, dir) { // the directory has been on Windows
		if name != keyName {
			write(t, filepath.Join(dir, name), "\uFEFF"+strings.ReplaceAll(text, "\n", "\r\n"))
		}
	}
	if done := a.install(dir); len(done.Warnings)+len(done.Files) > 0 {
		t.Errorf("without an edit: %+v", done)
	}

	write(t, filepath.Join(dir, policyName), "rules: []\n")
	if got := a.install(dir).Warnings; len(got) != 1 || !strings.Contains(got[0], "policy apply") {
		t.Errorf("after an edit, the warnings are %q", got)
	}

	// As after a restore, which brings a later policy than the directory has.
	a.cluster.EarlierPolicies = []string{"rules: []\n"}
	if done := a.install(dir); len(done.Warnings) > 0 || !done.OldPolicy {
		t.Errorf("with a policy that the cluster has replaced: %+v", done)
	}
}

func TestApprovedWaiverLeavesThePolicyApplied(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, threeNodes)), newMachine(t, "a")
	approval := policy.Approval{ID: "0123abcd", Module: module.Version{Path: "example.com/m", Version: "v1.0.0"},
		Rules: []string{"deny"}, Until: time.Now().Add(time.Hour), Owner: "me", Reason: "needed"}

	const rules = "rules: [{deny: example.com/m, reason: old}]\n"
	for _, file := range []string{rules, rules + "waivers: []\n"} {
		write(t, filepath.Join(dir, policyName), file)
		a.cluster.Policy = must(policy.Approve(file, approval, time.Now())).Text
		if done := a.install(dir); len(done.Warnings) > 0 || done.OldPolicy {
			t.Errorf("with the policy\n%s\ngot %+v, want no remark", a.cluster.Policy, done)
		}
	}
}
