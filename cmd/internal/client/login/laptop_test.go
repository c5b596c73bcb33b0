package login

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"unicode/utf16"
)

const (
	mirrorURL = "https://goproxy.example.com"
	helper    = "/bin/modmirror goauth"
)

type settings = map[string]string

// plan applies the changes of s.Plan to have, and returns the result.
func plan(s *State, have settings, left ...*Login) settings {
	now := settings{}
	maps.Copy(now, have)
	for _, c := range s.Plan(have, Machine{Helper: helper, Getenv: func(string) string { return "" }}, left...) {
		if now[c.Name] = c.To; c.To == "" {
			delete(now, c.Name)
		}
	}
	return now
}

func TestLoginSettings(t *testing.T) {
	own := Login{URL: mirrorURL, GOSUMDB: "sum+key", Private: []string{"corp.example.com/*"}}
	own.Served = own.Private
	public, netrc := own, own
	public.GOSUMDB, netrc.Netrc = "", true
	for name, tt := range map[string]struct {
		login      Login
		have, want settings // want adds to, and overrides, the settings of an empty laptop
	}{
		"an empty laptop": {own, nil, nil},
		"other credentials stay": {own, settings{"GOAUTH": "git /src; netrc"},
			settings{"GOAUTH": helper + ";git /src;netrc"}},
		"GOAUTH was off":         {own, settings{"GOAUTH": "off"}, settings{"GOAUTH": helper}},
		"netrc needs no GOAUTH":  {netrc, nil, settings{"GOAUTH": ""}},
		"netrc stays unread":     {netrc, settings{"GOAUTH": "git /src"}, settings{"GOAUTH": helper + ";git /src"}},
		"served patterns go":     {own, settings{"GOPRIVATE": "corp.example.com,corp.example.com/a/*"}, nil},
		"other patterns stay":    {own, settings{"GOPRIVATE": "corp.example.com/a,b.test"}, settings{"GOPRIVATE": "b.test"}},
		"GONOPROXY stays narrow": {own, settings{"GOPRIVATE": "b.test", "GONOPROXY": "corp.example.com"}, settings{"GOPRIVATE": "b.test", "GONOPROXY": "none"}},
		"without an own database, no private name is looked up": {public, settings{"GOPRIVATE": "b.test,corp.example.com"},
			settings{"GOSUMDB": "", "GOPRIVATE": "b.test", "GONOSUMDB": "b.test,corp.example.com/*"}},
	} {
		want := settings{"GOPROXY": mirrorURL, "GOSUMDB": "sum+key", "GOAUTH": helper + ";netrc"}
		maps.Copy(want, tt.want)
		maps.DeleteFunc(want, func(_, v string) bool { return v == "" })
		s := &State{Logins: []Login{tt.login}}
		got := plan(s, tt.have)
		if again := plan(s, got); !maps.Equal(got, want) || !maps.Equal(again, want) {
			t.Errorf("%s: %v, then %v, want %v", name, got, again, want)
		}
		if problems := s.Obstacles(func(string) string { return "" }); len(problems) > 0 {
			t.Errorf("%s: %q", name, problems)
		}
		s.Remove(mirrorURL)
		if after := plan(s, got); !maps.Equal(after, tt.have) {
			t.Errorf("%s: after the logout %v, want %v", name, after, tt.have)
		}
	}
}

func TestLogoutKeepsLaterChangesAndOtherLogins(t *testing.T) {
	s := &State{Logins: []Login{{URL: mirrorURL, GOSUMDB: "first"}}}
	have := plan(s, settings{"GOPROXY": "https://old.test"})
	s.Logins = append(s.Logins, Login{URL: "https://second.test"})
	if have = plan(s, have); have["GOPROXY"] != "https://second.test" || have["GOSUMDB"] != "" {
		t.Errorf("after a second login: %v", have)
	}
	s.Remove("https://second.test")
	if have = plan(s, have); have["GOPROXY"] != mirrorURL || have["GOSUMDB"] != "first" {
		t.Errorf("after its logout: %v", have)
	}
	have["GOAUTH"] += ";git /src"
	have["GOSUMDB"] = "mine"
	s.Remove(mirrorURL)
	want := settings{"GOPROXY": "https://old.test", "GOSUMDB": "mine", "GOAUTH": "netrc;git /src"}
	if have = plan(s, have); !maps.Equal(have, want) {
		t.Errorf("after the last logout: %v, want %v", have, want)
	}
}

func TestObstacles(t *testing.T) {
	for _, tt := range []struct {
		file, env settings
		want      string
	}{
		{nil, settings{"GOPROXY": mirrorURL + "/,direct", "GOPRIVATE": "b.test"}, ""},
		{nil, settings{"GOPROXY": "direct"}, "variable GOPROXY overrides"},
		{nil, settings{"GOSUMDB": "off"}, "variable GOSUMDB overrides"},
		{nil, settings{"GOAUTH": "netrc"}, "variable GOAUTH overrides"},
		{nil, settings{"GOPRIVATE": "corp.example.com/a"}, "variable GOPRIVATE has corp.example.com/a, so these modules bypass"},
		{nil, settings{"GONOPROXY": "*.example.com"}, "variable GONOPROXY has *.example.com"},
		{nil, settings{"GONOSUMDB": "*"}, "not verified"},
		{settings{"GOPRIVATE": "*.example.com"}, nil, "narrow it"},
	} {
		s := &State{Logins: []Login{{URL: mirrorURL, GOSUMDB: "sum+key", Private: []string{"corp.example.com"}}}}
		s.Logins[0].Served = s.Logins[0].Private
		plan(s, tt.file)
		got := strings.Join(s.Obstacles(func(name string) string { return tt.env[name] }), "\n")
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("file %v, environment %v: %q, want %q", tt.file, tt.env, got, tt.want)
		}
	}
}

func TestNetrcKeepsTheRest(t *testing.T) {
	const ours, other = "machine goproxy.example.com login modmirror password new\n", "machine b.test login u password machine\n"
	for name, tt := range map[string]struct{ before, rest string }{
		"no file":                       {"", ""},
		"the user's entry for the host": {"machine goproxy.example.com login a password 1\n", "machine goproxy.example.com login a password 1\n"},
		"an entry of 4 lines":           {"machine goproxy.example.com\n  login a # mine\n  password new\n  account x\n" + other, other},
		"another port":                  {"machine goproxy.example.com:8443 login a password 1\n", "machine goproxy.example.com:8443 login a password 1\n"},
		"comments":                      {"# machine goproxy.example.com login a password 1\n", "# machine goproxy.example.com login a password 1\n"},
		"a macro and default":           {"macdef m\nmachine goproxy.example.com\n\ndefault login a password b", "macdef m\nmachine goproxy.example.com\n\ndefault login a password b"},
		"a byte order mark":             {"\ufeffmachine goproxy.example.com login a password new\n" + other, other},
		"UTF-16":                        {"\xff\xfe#\x00\n\x00", "#\n"},
		"Latin-1":                       {"# \xe4\n", "# \xe4\n"},
		"a foreign field":               {other + "machine goproxy.example.com\n login a\n region eu\n password new\n", other},
		"no last newline":               {"machine b.test login u password p", "machine b.test login u password p"},
		"a hash in a field":             {"machine goproxy.example.com login 1#2 password new " + other, other},
		"a quoted field":                {"machine goproxy.example.com login \"1 #2\" password new\n" + other, other},
		"long lines":                    {strings.Repeat("machine b.test login u password "+strings.Repeat("p", 1000)+"\n", 9), strings.Repeat("machine b.test login u password "+strings.Repeat("p", 1000)+"\n", 9)},
		"a switched-off entry":          {"# machine c.test\n login a\n password 1\n", "# machine c.test\n login a\n password 1\n"},
		"its further fields":            {"\n#machine c.test\n account x\n", "\n#machine c.test\n account x\n"},
		"fields without a machine":      {"login a password 1\n", "login a password 1\n"},
		"the token in a comment":        {"machine c.test\n# password new\n password 1\n", "machine c.test\n# password new\n password 1\n"},
		"a comment in the entry":        {"machine goproxy.example.com\n# ours\n login a\n password new\n" + other, other},
		"after another entry":           {"machine c.test password 1 " + ours + other, "machine c.test password 1 \n" + other},
		"CRLF":                          {"machine goproxy.example.com\r\nlogin a\r\npassword new\r\n# x\r\n", "# x\r\n"},
	} {
		dir := t.TempDir()
		file, link := filepath.Join(dir, "dotfile"), filepath.Join(dir, "netrc")
		t.Setenv("NETRC", file)
		if tt.before != "" {
			t.Setenv("NETRC", link)
			if os.WriteFile(file, []byte(tt.before), 0o644) != nil || os.Symlink(file, link) != nil {
				t.Fatal("cannot write the file")
			}
		}
		l := Login{URL: mirrorURL + "/go", Token: "new", Netrc: true}
		set := func() error {
			entries, err := Machine{Go: Go{Version: "go1.23.0"}}.planNetrc(&l)
			if err != nil {
				return err
			}
			return new(State).setNetrc(&l, entries)
		}
		first := ours
		if name == "CRLF" {
			first = strings.ReplaceAll(ours, "\n", "\r\n")
		}
		for i, step := range []func() error{set, set, func() error { return new(State).unsetNetrc(&l) }} {
			err := step()
			got, _ := os.ReadFile(file)
			info, _ := os.Stat(file)
			if want := []string{first, first, ""}[i] + tt.rest; err != nil || string(got) != want || info.Mode().Perm() != 0o600 {
				t.Errorf("%s, step %d: %v, %q with mode %v, want %q with 0600", name, i, err, got, info.Mode(), want)
			}
		}
	}
}

func TestParseURL(t *testing.T) {
	for address, want := range map[string]string{
		"GoProxy.example.com": mirrorURL, mirrorURL + ":443/": mirrorURL, mirrorURL + "/Go/": mirrorURL + "/Go",
		"http://localhost:3000": "http://localhost:3000", "http://goproxy.example.com": "", "": "",
		mirrorURL + ",direct": "", "https://user:secret@goproxy.example.com": "", "ftp://localhost": "",
	} {
		if got, err := ParseURL(address); got != want || (err == nil) != (want != "") {
			t.Errorf("ParseURL(%q) = %q, %v, want %q", address, got, err, want)
		}
	}
}

// The login goes on after an outage, and sends the proof that the browser brings.
func TestSignInOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	var port int
	failed := make(chan struct{})
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q struct {
			Port  int
			Proof string
		}
		_ = json.NewDecoder(r.Body).Decode(&q)
		switch {
		case r.URL.Path == "/v1/device":
			port = q.Port
			io.WriteString(w, `{"userCode":"CODE\u001b[2J","urlComplete":"https://mirror.test/device","expiresIn":600}`)
		case q.Proof == "proof":
			io.WriteString(w, `{"state":"approved","token":"secret"}`)
		default:
			http.Error(w, "no quorum", http.StatusServiceUnavailable)
			select {
			case failed <- struct{}{}:
			default:
			}
		}
	}))
	defer mirror.Close()
	browser := func(string) error {
		go func() {
			<-failed
			if resp, err := http.Get("http://127.0.0.1:" + strconv.Itoa(port) + "/?proof=proof"); err == nil {
				resp.Body.Close()
			}
		}()
		return nil
	}
	var out strings.Builder
	l := Login{URL: mirror.URL}
	err := l.SignIn(t.Context(), SignIn{Browser: browser, Out: &out})
	if text := out.String(); err != nil || l.Token != "secret" || !strings.Contains(text, "no quorum") || strings.Contains(text, "\x1b") {
		t.Errorf("SignIn: %v, token %q, output %q", err, l.Token, text)
	}
}

func TestPatternsOfRefusedModulesStay(t *testing.T) {
	l := Login{URL: mirrorURL, GOSUMDB: "sum+key", Private: []string{"corp.test"}, Served: []string{"corp.test/shop"}}
	for pattern, want := range map[string]struct{ stays, bypasses bool }{
		"corp.test": {true, true}, "corp.test/hr": {true, false}, "corp.test/shop": {}, "corp.test/shop/*": {},
	} {
		s := &State{Logins: []Login{l}}
		got := plan(s, settings{"GOPRIVATE": pattern})["GOPRIVATE"]
		if problems := s.Obstacles(func(string) string { return "" }); (got == pattern) != want.stays || (problems != nil) != want.bypasses {
			t.Errorf("GOPRIVATE=%s becomes %q with the problems %q, want %+v", pattern, got, problems, want)
		}
	}
}

func TestLoadAfterAWindowsEditor(t *testing.T) {
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		t.Setenv(name, t.TempDir())
	}
	const text = "\ufeff{\"logins\": [{\"token\": \"secret\"}]}\r\n"
	wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text)))
	for _, data := range [][]byte{[]byte(text), wide} {
		file, _ := File()
		if err := writePrivate(file, data); err != nil {
			t.Fatal(err)
		}
		if s, err := Load(); err != nil || s.Find("").Token != "secret" {
			t.Errorf("Load of %q: %+v, %v", data, s, err)
		}
	}
}

func TestLogoutRestoresPatternsBesideNewOnes(t *testing.T) {
	s := &State{Logins: []Login{{URL: mirrorURL, Private: []string{"corp.test"}, Served: []string{"corp.test"}}}}
	have := plan(s, settings{"GOPRIVATE": "corp.test"})

	have["GOPRIVATE"] = "later.test"
	if have = plan(s, have); have["GONOSUMDB"] != "later.test,corp.test" {
		t.Errorf("after a renewal: %v", have)
	}

	s.Remove(mirrorURL)
	if have = plan(s, have); !maps.Equal(have, settings{"GOPRIVATE": "later.test,corp.test"}) {
		t.Errorf("after the logout: %v", have)
	}
}

func TestRenewalInAnotherShellKeepsGOPRIVATE(t *testing.T) {
	s := &State{Logins: []Login{{URL: mirrorURL, Private: []string{"corp.test"}}}}
	s.Plan(nil, Machine{Getenv: func(name string) string { return settings{"GOPRIVATE": "b.test"}[name] }})

	if got := plan(s, s.Written)["GONOSUMDB"]; got != "b.test,corp.test" {
		t.Errorf("GONOSUMDB=%s", got)
	}
}

func TestEachRemedyEndsAConflict(t *testing.T) {
	const vendor = "https://me:secret@vendor.test,direct"
	for name, tt := range map[string]struct {
		have    settings
		private []string
		want    string // GOPROXY; "": a conflict
	}{
		"no remedy":                {settings{"GOPROXY": vendor, "GONOSUMDB": "b.test"}, nil, ""},
		"the mirror serves them":   {settings{"GOPROXY": vendor, "GONOSUMDB": "b.test"}, []string{"b.test/*/*"}, mirrorURL},
		"the pattern is removed":   {settings{"GOPROXY": vendor}, nil, mirrorURL},
		"no module needs the rest": {settings{"GOPROXY": mirrorURL + "|" + vendor}, nil, mirrorURL},
		"the mirror is in front":   {settings{"GOPROXY": mirrorURL + "," + vendor, "GONOSUMDB": "b.test"}, nil, mirrorURL + "," + vendor},
	} {
		s, l := new(State), Login{URL: mirrorURL, Private: tt.private}
		if err := s.protectOtherModules(&l, tt.have, Machine{Getenv: func(string) string { return "" }}); err != nil {
			if tt.want != "" || strings.Contains(err.Error(), "me:secret") {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}

		s.Logins = []Login{l}
		if got := plan(s, tt.have); got["GOPROXY"] != tt.want || got["GONOPROXY"] != "" {
			t.Errorf("%s: %v, want GOPROXY=%s", name, got, tt.want)
		}
	}
}

func TestNarrowedGOPRIVATEIsVerifiedAgain(t *testing.T) {
	s := &State{Logins: []Login{{URL: mirrorURL, Private: []string{"corp.test"}}}}
	for _, private := range []string{"*", "b.test", "b.test/team"} {
		s.Plan(s.Written, Machine{Getenv: func(name string) string { return settings{"GOPRIVATE": private}[name] }})

		if got := s.Written["GONOSUMDB"]; got != private+",corp.test" {
			t.Errorf("GOPRIVATE=%s gives GONOSUMDB=%s", private, got)
		}
	}
}

func TestDefaultProxyIsNoConflict(t *testing.T) {
	m := Machine{Go: Go{DefaultProxy: "https://public.test,direct"}, Getenv: func(string) string { return "" }}
	for _, proxy := range []string{"", "direct", m.DefaultProxy} {
		s := new(State)
		err := s.protectOtherModules(&Login{URL: mirrorURL}, settings{"GOPROXY": proxy, "GONOSUMDB": "b.test"}, m)
		if err != nil || len(s.Direct) != 1 {
			t.Errorf("GOPROXY=%s: %v, direct: %q", proxy, err, s.Direct)
		}
	}
}

func TestLogoutProtectsParentPathsUntilTheNextLogin(t *testing.T) {
	l := Login{URL: mirrorURL, Private: []string{"corp.test/*/*"}} // the mirror refuses a part of it
	s := &State{Logins: []Login{l}}
	first := plan(s, nil)

	out := plan(s, first, s.Remove(l.URL))
	if want := (settings{"GOPRIVATE": "corp.test"}); !maps.Equal(out, want) {
		t.Errorf("after the logout: %v, want %v", out, want)
	}

	s.Logins = []Login{l}
	if second := plan(s, out); !maps.Equal(second, first) {
		t.Errorf("after the second login: %v, want %v", second, first)
	}
}
