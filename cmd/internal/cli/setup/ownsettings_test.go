package setup

import (
	"slices"
	"strings"
	"testing"
)

func TestMachineKeepsItsRole(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, threeNodes)), newMachine(t, "a")
	a.opts.Role = "replica"
	a.refuses(dir, "must be a voter")
	a.opts.Role = ""
	a.install(dir)

	b := newMachine(t, "b", a)
	for _, step := range []struct {
		opts Options
		want string
	}{
		{Options{Zone: "dc2", Role: "replica"}, "replica"},
		{Options{Replace: true}, "replica"},
		{Options{Role: "voter"}, "voter"},
		{Options{Role: "replica"}, "replica"},
	} {
		b.opts = step.opts
		b.install(dir)
		if c := b.settings().Cluster; c.Role != step.want || c.Zone != "dc2" {
			t.Errorf("after %+v, the machine is a %s in %q, want a %s in dc2", step.opts, c.Role, c.Zone, step.want)
		}
		wantFiles(t, "a rerun", b.install(dir))
	}

	b.opts.Role = "observer"
	b.refuses(dir, "want voter or replica")

	appendTo(t, SettingsFile(dir), "role: replica\n")
	b.opts.Role = "voter"
	b.refuses(dir, "gives all machines the role replica")
}

func TestSettingsMayEndWithThreeDots(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"...\n", "...", "... # end\r\n\r\n# of the file\r\n"} {
		dir, a := newSetup(t, answers(t, threeNodes)), newMachine(t, "a")
		text := withSetting(tree(t, dir)[settingsName], "join", "")
		write(t, SettingsFile(dir), "---\n"+text+"join: [a.example.com:3001]\n"+end)
		a.cluster.Addresses = []string{"d.example.com:3001"}
		a.install(dir)

		if c := a.settings().Cluster; c.NodeName != "a" || len(c.Join) != 2 {
			t.Errorf("with the end %q, the machine has the settings %+v", end, c)
		}
		if got := tree(t, dir)[settingsName]; !strings.Contains(got, "d.example.com:3001\n...") {
			t.Errorf("the directory's file has lost its end %q:\n%s", end, got)
		}
		wantFiles(t, "a rerun", a.install(dir))
	}
}

func TestUnusableLayoutIsNamed(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	for text, want := range map[string]string{
		"{\n\"join\": [\"a.example.com:3001\"]\n}\n":      "it is JSON",
		"  listen: :3000\n  join: [a.example.com:3001]\n": "lines are indented",
	} {
		write(t, SettingsFile(dir), text)
		a.refuses(dir, want)

		warnings, err := Validate(dir)
		if err != nil || !slices.ContainsFunc(warnings, func(s string) bool { return strings.Contains(s, want) }) {
			t.Errorf("Validate = %q, %v; want a warning with %q", warnings, err, want)
		}
	}
}
