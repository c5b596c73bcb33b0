//go:build long

package login

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"pgregory.net/rapid"

	"modmirror/mirror/mirrortest/property"
)

const vendorProxy = "https://tools.test/vendor" // it shares its host with the second mirror

var (
	someLists = []string{"partner.test", "corp.test", "corp.test,partner.test/*", "*.lab.test,second.test", "none", "*.test"}

	someValues = map[string][]string{
		"GOPROXY":   {"direct", vendorProxy, vendorProxy + ",direct", mirrorURL + "," + vendorProxy},
		"GOSUMDB":   {"off"},
		"GOAUTH":    {"off", "netrc", "git /src", "/bin/vendor goauth;netrc", "netrc; git /src", helper + ";netrc"},
		"GOPRIVATE": someLists, "GONOPROXY": someLists, "GONOSUMDB": someLists,
	}

	someNetrcs = []string{"",
		"machine partner.test login me password p\ndefault login a password b\n",
		"machine tools.test\r\n login me\r\n password t\r\n",
		"# mine\nmachine goproxy.example.com login ci password old\nmachine tools.test login me password t",
	}
)

// goView is the output of go env, and the netrc file.
type goView struct {
	env   settings
	netrc string
}

// viewOf asks the go command, which has env as its environment variables.
func viewOf(t *rapid.T, env settings) (v goView) {
	cmd := exec.Command("go", append([]string{"env", "-json"}, managedSettings...)...)
	cmd.Dir, cmd.Env = os.Getenv("HOME"), os.Environ()
	for _, name := range managedSettings {
		cmd.Env = append(cmd.Env, name+"="+env[name])
	}

	out, err := cmd.Output()
	if err != nil || json.Unmarshal(out, &v.env) != nil {
		t.Fatalf("go env: %v\n%s", err, out)
	}

	netrc, err := os.ReadFile(os.Getenv("NETRC"))
	v.netrc = string(netrc)
	if err != nil {
		v.netrc = "missing"
	}
	return v
}

func (v goView) matches(list, path string) bool { return module.MatchPrefixPatterns(v.env[list], path) }

func (v goView) isLookedUp(path string) bool {
	return v.env["GOSUMDB"] != "off" && !v.matches("GONOSUMDB", path)
}

// asked returns the sources that the go command asks for a module, in their order.
func (v goView) asked(path string) []string {
	if v.matches("GONOPROXY", path) {
		return []string{"direct"}
	}
	return strings.Split(v.env["GOPROXY"], ",")
}

// source returns the first source that has a private module of a third party.
func (v goView) source(path string) string {
	for _, source := range v.asked(path) {
		if source == "direct" || source == vendorProxy {
			return source
		}
	}
	return "none"
}

// credentials returns the commands and passwords that the go command has for a URL, in their order.
func (v goView) credentials(url string, s *State) (all []string) {
	for _, entry := range split(v.env["GOAUTH"], ";") {
		switch entry {
		case "off":
		case helper:
			if l := s.Find(url); l != nil {
				all = append(all, l.Token)
			}
		case "netrc":
			words := strings.Fields(v.netrc)
			for i, word := range words {
				if word == "machine" && strings.HasPrefix(url+"/", "https://"+strings.TrimSuffix(words[i+1], "/")+"/") {
					all = append(all, words[i+5])
				}
			}
		default:
			all = append(all, entry)
		}
	}
	return all
}

// drawSettings sets each variable with a chance of one in rarity.
func drawSettings(t *rapid.T, label string, rarity int) settings {
	drawn := settings{}
	for _, name := range managedSettings {
		if rapid.IntRange(1, rarity).Draw(t, "has "+name) == rarity {
			drawn[name] = rapid.SampledFrom(someValues[name]).Draw(t, label+" "+name)
		}
	}
	return drawn
}

// drawLaptop replaces the files of the home directory, and returns the environment.
func drawLaptop(t *rapid.T, g Go) settings {
	var lines []string
	for name, value := range drawSettings(t, "file", 2) {
		lines = append(lines, name+"="+value+"\n")
	}
	slices.Sort(lines)

	err := errors.Join(new(State).Save(), os.RemoveAll(os.Getenv("NETRC")), writePrivate(g.File, []byte(strings.Join(lines, ""))))
	if netrc := rapid.SampledFrom(someNetrcs).Draw(t, "netrc"); netrc != "" {
		err = errors.Join(err, writePrivate(os.Getenv("NETRC"), []byte(netrc)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return drawSettings(t, "environment", 4)
}

// checkOthers checks the modules and hosts that no mirror serves.
func checkOthers(t *rapid.T, before, now goView, s *State) {
	for _, path := range []string{"partner.test/team/lib", "git.lab.test/lib"} {
		if !before.matches("GONOPROXY", path) && !before.matches("GONOSUMDB", path) {
			continue // it is public on this laptop
		}

		switch told := without(now.asked(path), append(before.asked(path), "direct")); {
		case now.source(path) != before.source(path):
			t.Fatalf("%s came from %s, and now from %s: %v", path, before.source(path), now.source(path), now.env)
		case len(told) > 0 || now.isLookedUp(path) && !before.isLookedUp(path):
			t.Fatalf("the name %s leaks: %v", path, now.env)
		}
	}

	for _, url := range []string{"https://partner.test", vendorProxy} {
		if had, has := before.credentials(url, s), now.credentials(url, s); !slices.Equal(had, has) {
			t.Fatalf("%s had the credentials %q, and now has %q", url, had, has)
		}
	}

	const public = "example.org/lib"
	if now.matches("GONOPROXY", public) || before.isLookedUp(public) && !now.isLookedUp(public) {
		t.Fatalf("public modules bypass the mirror or the verification: %v", now.env)
	}
}

// checkMirrors checks a laptop on which login reports no problem.
func checkMirrors(t *rapid.T, now goView, s *State) {
	current := s.Find("")
	own := current.Private[0] + "/team/lib"
	if now.asked(own)[0] != current.URL || now.isLookedUp(own) != (current.GOSUMDB != "") {
		t.Fatalf("%s does not come from its mirror: %v", own, now.env)
	}
	if !slices.Contains(now.credentials(current.URL, s), current.Token) {
		t.Fatalf("%s does not get its token: %v", current.URL, now)
	}
}

// checkLeftMirror checks that a logout protects the mirror's private names. It may warn instead only
// if the environment overrides the settings, or if the user has chosen a proxy for these modules.
func checkLeftMirror(t *rapid.T, now goView, env settings, s *State, l *Login) {
	path := l.Private[0] + "/team/lib"
	first := now.asked(path)[0]
	keepsMirror := strings.HasPrefix(now.env["GOPROXY"], l.URL) // it also gets the lookups
	if keepsMirror || first == "direct" && !now.isLookedUp(path) {
		return
	}

	isOverridden := env["GONOPROXY"]+env["GONOSUMDB"] != ""
	isChosen := (first == vendorProxy || first == mirrorURL) && !now.isLookedUp(path)
	warning := s.LeakWarning(l, func(name string) string { return env[name] })
	if warning == "" || !isOverridden && !isChosen {
		t.Fatalf("the name %s leaks after the logout: %v, warning %q", path, now.env, warning)
	}
}

// withoutAdded undoes the one change that may remain after the last logout: a list has gained the
// patterns of the mirrors.
func withoutAdded(after, before settings) settings {
	after = maps.Clone(after)
	for _, name := range []string{"GOPRIVATE", "GONOPROXY", "GONOSUMDB"} {
		had := patternsOf(before[name])
		added := without([]string{"corp.test", "second.test"}, had)
		rest := without(patternsOf(after[name]), added)
		if len(rest) == len(patternsOf(after[name])) || !slices.Equal(rest, had) {
			continue
		}

		delete(after, name)
		if value, ok := before[name]; ok {
			after[name] = value
		}
	}
	return after
}

func TestLoginHarmsNoLaptop(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the go command a thousand times")
	}

	home := t.TempDir()
	for name, value := range (settings{"HOME": home, "XDG_CONFIG_HOME": home, "AppData": home, "GOTOOLCHAIN": "local",
		"GOENV": filepath.Join(home, "env"), "NETRC": filepath.Join(home, "netrc")}) {
		t.Setenv(name, value)
	}
	_, quiet := runGo(t.Context(), nil, "telemetry", "off") // or a child process writes to home after the test
	g, err := FindGo(t.Context())
	if err := errors.Join(quiet, err); err != nil {
		t.Fatal(err)
	}

	property.Check(t, func(t *rapid.T) {
		env := drawLaptop(t, g)
		m := Machine{Go: g, Helper: helper, Getenv: func(name string) string { return env[name] }}
		file, _ := g.Settings()
		before := viewOf(t, env)

		mirrors := []Login{{URL: mirrorURL, Private: []string{"corp.test"}}, {URL: "https://tools.test/go", Private: []string{"second.test"}}}
		for i := range mirrors {
			mirrors[i].Served = mirrors[i].Private
			mirrors[i].GOSUMDB = rapid.SampledFrom([]string{"", fmt.Sprint("sum+key", i)}).Draw(t, "own database")
		}

		now := before
		run := func(command string, l Login) {
			s, err := Load()
			if err != nil {
				t.Fatal(err)
			}

			last, used := now, slices.Clone(s.Logins)
			if command != "logout" {
				_, err = m.LogIn(t.Context(), s, &l)
			} else if s.Find(l.URL) != nil {
				_, err = m.LogOut(t.Context(), s, l.URL)
			} else {
				return
			}

			now = viewOf(t, env)
			if errors.As(err, new(*ConflictError)) && maps.Equal(now.env, last.env) && now.netrc == last.netrc {
				return
			} else if err != nil {
				t.Fatal(err)
			}

			checkOthers(t, before, now, s)
			if command == "logout" {
				checkLeftMirror(t, now, env, s, &l)
			}
			if len(s.Logins) > 0 && s.Obstacles(m.Getenv) == nil {
				checkMirrors(t, now, s)
			}

			for _, other := range used {
				path := other.Private[0] + "/team/lib"
				isNewlyTold := slices.Contains(now.asked(path), l.URL) && !slices.Contains(last.asked(path), l.URL)
				if other.URL != l.URL && command != "logout" && (isNewlyTold || now.isLookedUp(path) && !last.isLookedUp(path)) {
					t.Fatalf("the name %s of the other mirror leaks: %v", path, now.env)
				}
			}
		}

		for step := range rapid.IntRange(2, 4).Draw(t, "steps") {
			command := rapid.SampledFrom([]string{"login", "login --netrc", "logout"}).Draw(t, "command")
			l := rapid.SampledFrom(mirrors).Draw(t, "mirror")
			l.Token, l.Netrc = fmt.Sprint("token", step), command == "login --netrc"
			run(command, l)
		}
		for _, l := range rapid.Permutation(mirrors).Draw(t, "logouts") {
			run("logout", l)
		}

		after, _ := g.Settings()
		for _, name := range []string{"GONOPROXY", "GONOSUMDB"} {
			if env["GOPRIVATE"] != "" && file[name] == "" {
				delete(after, name) // it repeats the variable, which the comparison of go env checks
			}
		}
		isRestored := maps.Equal(withoutAdded(after, file), file) && maps.Equal(withoutAdded(now.env, before.env), before.env)
		if !isRestored || now.netrc != before.netrc {
			t.Fatalf("after the last logout: %v and %q, want %v and %q", after, now.netrc, file, before.netrc)
		}
	})
}
