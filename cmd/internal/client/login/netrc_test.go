package login

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

const (
	mirrorHost = "goproxy.example.com"
	otherEntry = "machine git.test login me password mine\n"
)

// newNetrcLaptop returns a machine with an empty home directory, and the name of its netrc file.
func newNetrcLaptop(t *testing.T) (m Machine, netrc string) {
	home := t.TempDir()
	netrc = filepath.Join(home, "netrc")
	for name, value := range (settings{"HOME": home, "XDG_CONFIG_HOME": home, "AppData": home, "NETRC": netrc,
		"GOENV": filepath.Join(home, "env"), "GO_TELEMETRY_CHILD": "2"}) {
		t.Setenv(name, value)
	}
	return Machine{Go: Go{File: os.Getenv("GOENV")}, Helper: helper, Getenv: func(string) string { return "" }}, netrc
}

func mustWrite(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func mustRead(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// mustLogIn returns the notes of a login.
func mustLogIn(t *testing.T, m Machine, s *State, l *Login) string {
	t.Helper()
	r, err := m.LogIn(t.Context(), s, l)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(r.Notes, "\n")
}

// inHome runs a shell script in the home directory, and returns its output.
func inHome(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = os.Getenv("HOME")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func TestLoginKeepsTheHelperIfNetrcCannotBeWritten(t *testing.T) {
	for name, prepare := range map[string]func(file string) error{
		"read-only":      func(file string) error { return os.WriteFile(file, []byte("# mine\n"), 0o400) },
		"a directory":    func(file string) error { return os.Mkdir(file, 0o700) },
		"a link to none": func(file string) error { return os.Symlink(file+".unmounted", file) },
		"a huge file":    func(file string) error { return errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, 5<<20)) },
	} {
		t.Run(name, func(t *testing.T) {
			m, file := newNetrcLaptop(t)
			if err := prepare(file); err != nil {
				t.Fatal(err)
			}
			before, _ := os.Lstat(file)

			r, err := m.LogIn(t.Context(), new(State), &Login{URL: mirrorURL, Token: "new", Netrc: true})
			if err != nil || !strings.Contains(strings.Join(r.Notes, ""), "cannot be written") {
				t.Fatalf("LogIn: %+v, %v, want a note", r, err)
			}

			if goEnv, _ := m.Settings(); goEnv["GOAUTH"] != helper+";netrc" {
				t.Errorf("GOAUTH=%s, want the helper", goEnv["GOAUTH"])
			}
			if after, _ := os.Lstat(file); !os.SameFile(before, after) {
				t.Error("the login has replaced the file")
			}
		})
	}
}

// A bind mount, like a hard link, refers to the file and not to its name.
func TestRenewalReachesAMountedNetrc(t *testing.T) {
	m, file := newNetrcLaptop(t)
	mustWrite(t, file, otherEntry)
	if err := os.Link(file, file+".mounted"); err != nil {
		t.Fatal(err)
	}

	s := new(State)
	mustLogIn(t, m, s, &Login{URL: mirrorURL, Token: "mmt_old", Netrc: true})
	mustLogIn(t, m, s, &Login{URL: mirrorURL, Token: "mmt_new", Netrc: true})

	want := "machine " + mirrorHost + " login modmirror password mmt_new\n" + otherEntry
	if got := mustRead(t, file+".mounted"); got != want {
		t.Errorf("the container reads %q, want %q", got, want)
	}
}

func TestConcurrentLoginsLoseNoEntry(t *testing.T) {
	_, file := newNetrcLaptop(t)
	mustWrite(t, file, otherEntry)

	const logins = 16
	var running sync.WaitGroup
	for i := range logins {
		running.Go(func() {
			entries := netrcPlan{file: file, machines: []string{fmt.Sprint("mirror", i)}}
			old := &Login{Token: fmt.Sprint("old", i), Netrc: true}
			s := new(State)
			err := errors.Join(s.setNetrc(old, entries), s.setNetrc(&Login{Token: "new" + old.Token}, entries), s.unsetNetrc(old))
			if err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()

	got := mustRead(t, file)
	if strings.Count(got, "password new") != logins || strings.Count(got, "\n") != logins+1 || !strings.HasSuffix(got, otherEntry) {
		t.Errorf("netrc has %q, want %d new entries above %q", got, logins, otherEntry)
	}
}

func TestGitCommitsNoToken(t *testing.T) {
	const linked = "git init -q dots; touch dots/netrc; ln -s dots/netrc netrc; "
	for name, tt := range map[string]struct {
		prepare   string // a script
		checkout  string
		wantNetrc bool
	}{
		"a link to a tracked file":      {prepare: linked + "git -C dots add netrc", checkout: "dots"},
		"a link to an untracked file":   {prepare: linked, checkout: "dots"},
		"a tracked file in .gitignore":  {prepare: linked + "cd dots; git add netrc; echo netrc >.gitignore", checkout: "dots"},
		"a link to an ignored file":     {prepare: linked + "echo netrc >dots/.gitignore", checkout: "dots", wantNetrc: true},
		"home is a checkout":            {prepare: "git init -q", checkout: "."},
		"that checkout ignores netrc":   {prepare: "git init -q; echo netrc >.gitignore", checkout: ".", wantNetrc: true},
		"that checkout ignores it all":  {prepare: "git init -q; echo '*' >.gitignore", checkout: ".", wantNetrc: true},
		"a checkout beside the netrc":   {prepare: "git init -q dots", checkout: "dots", wantNetrc: true},
		"git cannot read that checkout": {prepare: linked + "rm dots/.git/HEAD", checkout: "dots"},
	} {
		t.Run(name, func(t *testing.T) {
			m, _ := newNetrcLaptop(t)
			inHome(t, tt.prepare)

			l := &Login{URL: mirrorURL, Token: "mmt_new", Netrc: true}
			notes := mustLogIn(t, m, new(State), l)

			goEnv, _ := m.Settings()
			if usesHelper := isHelper(strings.TrimSuffix(goEnv["GOAUTH"], ";netrc")); l.Netrc != tt.wantNetrc || usesHelper == tt.wantNetrc {
				t.Errorf("netrc is used: %v, want %v; GOAUTH=%s; notes: %s", l.Netrc, tt.wantNetrc, goEnv["GOAUTH"], notes)
			}
			if staged := inHome(t, "cd "+tt.checkout+"; git init -q; git add -A; git diff --cached"); strings.Contains(staged, l.Token) {
				t.Errorf("git would commit the token:\n%s", staged)
			}
		})
	}
}

func TestUserMayChooseANetrcInGit(t *testing.T) {
	m, file := newNetrcLaptop(t)
	s := new(State)
	l := &Login{URL: mirrorURL, Token: "mmt_old", Netrc: true, KeepsNetrc: true}
	mustLogIn(t, m, s, l)
	if l.KeepsNetrc {
		t.Error("--netrc for a safe file also accepts a later risk")
	}

	inHome(t, "git init -q")
	l = &Login{URL: mirrorURL, Token: "mmt_new", Netrc: true, KeepsNetrc: true}
	notes := mustLogIn(t, m, s, l)
	if !l.KeepsNetrc || !strings.Contains(mustRead(t, file), l.Token) || !strings.Contains(notes, "git may commit") {
		t.Errorf("got %+v and the notes %q, want the token in netrc, and a warning", l, notes)
	}
}

func TestLoginRefusesWithoutASafePlace(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare, remedy string // scripts
		helper          string
	}{
		"a tracked logins.json": {
			prepare: "git init -q; mkdir modmirror; echo {} >modmirror/logins.json; git add -A",
			remedy:  "git rm -q --cached modmirror/logins.json",
			helper:  helper,
		},
		"netrc in git, and no helper": {prepare: "git init -q", remedy: "echo netrc >.gitignore"},
	} {
		t.Run(name, func(t *testing.T) {
			m, _ := newNetrcLaptop(t)
			m.Helper = tt.helper
			inHome(t, tt.prepare)

			l := Login{URL: mirrorURL, Token: "mmt_new", Netrc: true}
			_, err := m.LogIn(t.Context(), new(State), new(l))
			if files := inHome(t, "grep -rl mmt_new . || true"); err == nil || files != "" {
				t.Errorf("LogIn returns %v, and the token is in %q, want an error and no file", err, files)
			}

			inHome(t, tt.remedy)
			mustLogIn(t, m, new(State), &l)
		})
	}
}

func TestSharedNameGetsAnEntryThatGitIgnores(t *testing.T) {
	const own = "machine " + mirrorHost + " login me password "
	for name, tt := range map[string]struct {
		netrc, url, goVersion string
		gitHosts              []string
		want                  string // the machine of the new entry; "" for the helper
	}{
		"other hosts":            {netrc: otherEntry, gitHosts: []string{"git.test"}, want: mirrorHost},
		"a git host":             {gitHosts: []string{mirrorHost}, want: mirrorHost + "/"},
		"another password":       {netrc: own + "mine\n", want: mirrorHost + "/"},
		"its name in capitals":   {netrc: "machine GoProxy.example.com\r\n password mine\r\n", want: mirrorHost + "/"},
		"a pasted token":         {netrc: own + "mmt_ci\n", want: mirrorHost},
		"a comment":              {netrc: "# " + own + "mine\n", want: mirrorHost},
		"a mirror with a port":   {netrc: own + "mine\n", url: ":3000", want: mirrorHost + ":3000"},
		"a mirror with a path":   {netrc: own + "mine\n", url: "/go", want: mirrorHost + "/go"},
		"Go 1.24 needs a helper": {netrc: own + "mine\n", goVersion: "go1.24.9"},
	} {
		t.Run(name, func(t *testing.T) {
			m, file := newNetrcLaptop(t)
			m.Version = tt.goVersion
			mustWrite(t, file, tt.netrc)

			l := &Login{URL: mirrorURL + tt.url, Token: "mmt_new", Netrc: true, gitHosts: tt.gitHosts}
			notes := mustLogIn(t, m, new(State), l)

			want := tt.netrc
			if tt.want != "" {
				want = "machine " + tt.want + " login modmirror password mmt_new\n" + want
			}
			if got := strings.Replace(mustRead(t, file), "mmt_new\r", "mmt_new", 1); got != want {
				t.Errorf("netrc has %q, want %q", got, want)
			}
			if wantNote := tt.want == "" || strings.HasSuffix(tt.want, "/"); strings.Contains(notes, "mise") != wantNote {
				t.Errorf("the notes are %q, want one about other programs: %v", notes, wantNote)
			}
		})
	}
}

func TestCheckNetrcNoticesALostToken(t *testing.T) {
	entry := func(machine, password string) string {
		return "machine " + machine + " login a password " + password + "\n"
	}
	near, far := entry(mirrorHost, "new"), entry("far.test/go", "new")

	for name, tt := range map[string]struct {
		netrc    string
		wantLost bool
	}{
		"as written":             {netrc: near + far + otherEntry},
		"a final slash":          {netrc: entry(mirrorHost+"/", "new") + far + entry(mirrorHost, "git")},
		"no path, for an old Go": {netrc: near + entry("far.test", "new")},
		"written anew":           {netrc: otherEntry, wantLost: true},
		"deleted":                {wantLost: true},
		"switched off":           {netrc: "#" + near + far, wantLost: true},
		"one name is lost":       {netrc: near, wantLost: true},
		"another entry is above": {netrc: entry(mirrorHost, "old") + near + far, wantLost: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := Login{URL: mirrorURL, Failover: []string{"https://far.test/go"}, Token: "new", Netrc: true,
				NetrcFile: filepath.Join(t.TempDir(), "netrc")}
			if tt.netrc != "" {
				mustWrite(t, l.NetrcFile, tt.netrc)
			}

			if err := l.CheckNetrc(); (err != nil) != tt.wantLost {
				t.Errorf("CheckNetrc = %v, want an error: %v", err, tt.wantLost)
			}
		})
	}
}
