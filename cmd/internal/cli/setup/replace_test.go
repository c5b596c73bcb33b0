package setup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
)

// runningMachine returns a setup directory, and the first machine after its installation.
func runningMachine(t *testing.T) (string, *fakeMachine) {
	dir, a := newSetup(t, answers(t, threeNodes+withPrivate+"--backup /backup")), newMachine(t, "a")
	a.install(dir)
	return dir, a
}

func appendTo(t *testing.T, file, text string) {
	t.Helper()
	write(t, file, string(must(os.ReadFile(file)))+text)
}

func replaceIn(t *testing.T, file, old, text string) {
	t.Helper()
	before := string(must(os.ReadFile(file)))
	if !strings.Contains(before, old) {
		t.Fatalf("%s lacks %q", file, old)
	}
	write(t, file, strings.Replace(before, old, text, 1))
}

func (m *fakeMachine) settings() settings {
	return must(parseSettings(settingsName, tree(m.t, m.Etc)[settingsName]))
}

func TestReplaceAppliesTheDirectoryOnce(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	appendTo(t, SettingsFile(dir), "log-level: warn\nwebhook-secret-file: /etc/modmirror/hook\n")
	write(t, filepath.Join(dir, "hook"), "hook-secret\n")
	write(t, filepath.Join(dir, "git-token"), "rotated\n")
	replaceIn(t, filepath.Join(dir, "modmirror-backup.timer"), "01:00", "02:00")

	a.opts.Replace = true
	a.answer = api.Reloaded{Changed: []string{"log-level"}, Restart: []string{"webhook-secret-file"}}
	done := a.install(dir)
	wantFiles(t, "the first run", done,
		a.path("git-token"), a.path("hook"), a.path("modmirror-backup.timer"), a.path(settingsName))
	if len(a.reloads) != 1 || !strings.Contains(a.reloads[0], "log-level: warn") {
		t.Errorf("the node has reloaded %q, want the new settings once", a.reloads)
	}
	if !slices.Equal(done.Applied, a.answer.Changed) || !slices.Equal(done.Restart, a.answer.Restart) {
		t.Errorf("got %+v, want the node's response %+v", done, a.answer)
	}
	if got := tree(t, a.Etc)["git-token"]; got != "rotated\n" {
		t.Errorf("the token is %q, want the new one", got)
	}

	done = a.install(dir)
	wantFiles(t, "the second run", done)
	if len(done.Replaced) > 0 || len(done.Restart) == 0 {
		t.Errorf("the second run gives %+v, want no difference, and the restart that is still due", done)
	}
}

func TestDifferenceShowsNoSecret(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	replaceIn(t, a.path(settingsName), "drain-timeout: 5m", "drain-timeout: 1m\nupstream: me:s3cret1@proxy.example.com")
	replaceIn(t, SettingsFile(dir), "private:\n",
		"private:\n  - {match: old.example.com, upstream: 'https://old.example.com/go?key=s3cret2'}\n")
	appendTo(t, SettingsFile(dir), "refusals-to: ['https://chat.example.com/hooks/s3cret3']\n")
	write(t, filepath.Join(dir, "git-token"), "s3cret4\n")
	appendTo(t, filepath.Join(dir, "modmirror-backup.service"), "Environment=KEY=s3cret5\n")

	got := a.refuses(dir, "add --replace")
	for _, want := range []string{
		"git-token exists and differs",
		"\n  - drain-timeout: 1m\n  + drain-timeout: 5m\n",
		"\n  + private: {match: old.example.com, upstream: https://old.example.com/go?***}\n",
		"\n  - upstream: ***@proxy.example.com\n",
		"\n  [Service] Environment differs\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
	if strings.Contains(got, "s3cret") || strings.Contains(got, "git.example.com") {
		t.Errorf("the difference has a secret, or an unchanged entry:\n%s", got)
	}

	replaceIn(t, a.path(settingsName), "drain-timeout: 1m", "password: s3cret6")
	if got := a.refuses(dir, "not valid"); strings.Contains(got, "s3cret") {
		t.Errorf("the difference quotes an invalid file:\n%s", got)
	}
}

func TestLayoutIsNoDifference(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	replaceIn(t, SettingsFile(dir), "drain-timeout: 5m\n", "\n\n# moved to the end\n")
	appendTo(t, SettingsFile(dir), `drain-timeout:   "5m" # for large zips`)
	replaceIn(t, a.path(settingsName), "private:\n", "private: # ask the platform team\n\n")
	appendTo(t, filepath.Join(dir, "modmirror-backup.timer"), "\n# nightly\n; really\n")

	for _, replace := range []bool{false, true} {
		a.opts.Replace = replace
		wantFiles(t, "after new comments", a.install(dir))
	}
}

func TestRefusedFilesAreTakenBack(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		refuse func(*fakeMachine)
		want   string
	}{
		"the reload fails": {func(m *fakeMachine) { m.answer.Error = "no such key" }, "no such key"},
		"the node does not respond": {func(m *fakeMachine) {
			m.Reload = func(context.Context) (api.Reloaded, error) { return api.Reloaded{}, os.ErrDeadlineExceeded }
		}, "systemctl stop"},
		"a stopped node does not start": {func(m *fakeMachine) {
			m.running, m.Start = false, func(context.Context) error { return errExited }
		}, "systemctl start"},
		"systemd keeps restarting the node": {func(m *fakeMachine) {
			m.running, m.Start = false, func(context.Context) error { m.running = true; return errExited }
		}, "systemctl start"},
		"a new secret would stop the next start": {func(m *fakeMachine) {
			m.CheckStart = func(context.Context) error {
				if _, err := os.Stat(m.path("hook")); err == nil {
					return errors.New("the secret is too short")
				}
				return nil
			}
		}, "too short"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, a := runningMachine(t)
			oldSettings, oldTimer := tree(t, a.Etc)[settingsName], tree(t, a.Units)["modmirror-backup.timer"]
			appendTo(t, SettingsFile(dir), "webhook-secret-file: /etc/modmirror/hook\n")
			write(t, filepath.Join(dir, "hook"), "hook-secret\n")
			write(t, filepath.Join(dir, "git-token"), "rotated\n")
			replaceIn(t, filepath.Join(dir, "modmirror-backup.timer"), "01:00", "02:00")

			a.opts.Replace = true
			c.refuse(a)
			a.refuses(dir, c.want)
			if got := tree(t, a.Units)["modmirror-backup.timer"]; got != oldTimer {
				t.Errorf("the timer has become\n%s", got)
			}
			if n := len(a.reloads); n > 0 && a.reloads[n-1] != oldSettings {
				t.Errorf("the node's last reload read\n%s\nwant the old settings", a.reloads[n-1])
			}
		})
	}
}

func TestReplaceValidatesWhatNeedsARestart(t *testing.T) {
	t.Parallel()
	original, a := runningMachine(t)
	a.opts.Replace = true
	for _, c := range []struct{ text, want string }{
		{"log-format: xml\n", "log-format"},
		{"sumdb: [nonsense]\n", "sumdb"},
		{"upstream: ftp://proxy.example.com\n", "upstream"},
		{"follow: nonsense\n", "follow"},
	} {
		dir := copyOf(t, original)
		appendTo(t, SettingsFile(dir), c.text)
		a.refuses(dir, c.want)
	}

	dir := copyOf(t, original)
	writeKeyPair(t, dir, validity{from: 0, to: 90})
	write(t, filepath.Join(dir, "tls.key"), tree(t, original)["tls.key"])
	a.refuses(dir, "not a matching certificate and key")

	if len(a.reloads) > 0 {
		t.Errorf("the node has reloaded %q, want nothing", a.reloads)
	}
}

func TestReplaceKeepsTheClusterTokenAndTheSigningKey(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, production)), newMachine(t, "a")
	a.install(dir)
	other := newSetup(t, answers(t, production))
	newMachine(t, "a").install(other)

	a.opts.Replace = true
	got := a.refuses(other, "#change-the-cluster-token")
	if !strings.Contains(got, "#move-to-a-second-key") {
		t.Errorf("the refusal does not name the key:\n%s", got)
	}
}

func TestFirstSigningKeyNeedsAStoppedService(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	appendTo(t, SettingsFile(dir), "own-sumdb-key-file: [/etc/modmirror/"+keyName+"]\n")
	d := &directory{path: dir, keys: []string{keyName}, files: map[string]string{}}
	if err := d.createKeys(strings.TrimSpace(tree(t, dir)[clusterIDName])); err != nil {
		t.Fatal(err)
	}

	a.opts.Replace = true
	a.refuses(dir, "systemctl stop")
	a.running = false
	wantFiles(t, "after the stop", a.install(dir), a.path(keyName), a.path(settingsName))
}

func TestMachineKeepsItsOwnSettings(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, threeNodes)), newMachine(t, "a")
	a.opts.Zone = "dc1"
	a.install(dir)
	appendTo(t, a.path(settingsName), "# near the uplink\nleader-priority: 10\n")

	want := func(when, zone string) {
		t.Helper()
		c, text := a.settings().Cluster, tree(t, a.Etc)[settingsName]
		if c.Zone != zone || c.Priority != 10 || !strings.Contains(text, "# near the uplink\n") {
			t.Errorf("%s, want the zone %s and the priority with its comment in\n%s", when, zone, text)
		}
	}
	a.opts.Zone = ""
	wantFiles(t, "a rerun", a.install(dir))

	replaceIn(t, a.path(settingsName), ownHeading, "")
	wantFiles(t, "a rerun without the heading", a.install(dir))

	a.cluster.Addresses = []string{"d.example.com:3001"}
	a.install(dir)
	want("after a new member", "dc1")

	a.opts.Zone = "dc2"
	a.install(dir)
	want("after --zone", "dc2")
	if len(a.reloads) != 1 {
		t.Errorf("got %d reloads, want one, which tells that the zone needs a restart", len(a.reloads))
	}

	a.opts = Options{Replace: true}
	appendTo(t, SettingsFile(dir), "log-level: warn\n")
	a.install(dir)
	want("after --replace", "dc2")

	replaceIn(t, a.path(settingsName), "drain-timeout: 5m", "drain-timeout: [")
	a.install(dir)
	want("after the repair of a broken file", "dc2")

	replaceIn(t, a.path(settingsName), "zone: \"dc2\"\n", "")
	replaceIn(t, a.path(settingsName), "listen:", "zone: dc3\nlisten:")
	a.install(dir)
	want("with the zone among the shared settings", "dc3")

	a.opts.Zone = "no such zone"
	a.refuses(dir, "--zone")
	a.opts.Zone, a.host = "", "b.example.com"
	a.refuses(dir, "installed as a.example.com:3001")
}

func TestOwnSettingNeverHidesOneOfTheDirectory(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	a.opts.Replace = true
	appendTo(t, a.path(settingsName), "log-level: debug\n")
	appendTo(t, SettingsFile(dir), "log-level: warn\n")
	a.refuses(dir, "sets log-level")

	// With the same value, the setting becomes the directory's.
	replaceIn(t, SettingsFile(dir), "log-level: warn", "log-level: debug")
	a.install(dir)
	replaceIn(t, SettingsFile(dir), "log-level: debug", "log-level: warn")
	a.install(dir)
	if got := a.settings().LogLevel; got != "warn" {
		t.Errorf("log-level is %s, want warn", got)
	}
}

func TestReplaceDropsOnlyFormerMembersFromJoin(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	a.cluster.Addresses = []string{"a.example.com:3001", "b.example.com:3001", "d.example.com:3001"}
	a.install(copyOf(t, dir))

	replaceIn(t, SettingsFile(dir), "  - c.example.com:3001\n", "")
	a.opts.Replace = true
	a.install(dir)
	for _, place := range []string{dir, a.Etc} {
		if got := joinIn(t, place); !slices.Equal(got, a.cluster.Addresses) {
			t.Errorf("%s has the machines %q, want %q", place, got, a.cluster.Addresses)
		}
	}
	wantFiles(t, "a rerun", a.install(dir))
}
