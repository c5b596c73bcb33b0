package login

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/cmd/internal/api"
)

// zoneLaptop has fake mirrors. $A, $B and $C are names of one, and $X is another. $Q is a name of the
// first that has no quorum, $E is its edge, and $W is a web server.
type zoneLaptop struct {
	t      *testing.T
	state  *State
	goEnv  settings
	env    settings
	urls   settings
	closed map[string]func()
	empty  sync.Map // the names whose load balancer has no node left
}

func newZoneLaptop(t *testing.T) *zoneLaptop {
	z := &zoneLaptop{t: t, state: new(State), goEnv: settings{}, env: settings{}, urls: settings{}, closed: map[string]func(){}}
	for name, cluster := range (settings{"A": "one", "B": "one", "C": "one", "Q": "one", "E": "one", "X": "two", "W": ""}) {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "" {
				t.Errorf("%s gets a token during the check", name)
			}

			var body struct {
				DeviceCode string
				Admin      bool
			}
			_ = json.NewDecoder(r.Body).Decode(&body) // not each request has a body
			_, isEmpty := z.empty.Load(name)
			switch {
			case cluster == "", isEmpty:
				http.NotFound(w, r)
			case name == "E" && body.Admin:
				w.WriteHeader(http.StatusForbidden)
			case name == "Q" && r.URL.Path == "/readyz":
				w.WriteHeader(http.StatusServiceUnavailable)
			case r.URL.Path != api.PollLogin.Path:
				fmt.Fprintf(w, `{"deviceCode":%q}`, cluster)
			case body.DeviceCode == cluster:
				fmt.Fprint(w, `{"state":"pending"}`)
			default:
				fmt.Fprint(w, `{"state":"expired"}`)
			}
		}))
		t.Cleanup(server.Close)
		z.urls[name], z.closed[name] = server.URL, server.Close
	}
	return z
}

func (z *zoneLaptop) expand(text string) string {
	return os.Expand(text, func(name string) string { return z.urls[name] })
}

// run takes a step: "login ADDRESS", "admin ADDRESS", "down NAME", "empty NAME", "set GOPROXY" or
// "export GOPROXY". It returns the notes or the error of a login.
func (z *zoneLaptop) run(step string) string {
	verb, arg, _ := strings.Cut(z.expand(step), " ")
	switch verb {
	case "down":
		z.closed[arg]()
	case "empty":
		z.empty.Store(arg, true)
	case "set":
		z.goEnv["GOPROXY"] = arg
	case "export":
		z.env["GOPROXY"] = arg
	case "login", "admin":
		return z.logIn(arg, verb == "admin")
	}
	return ""
}

func (z *zoneLaptop) logIn(address string, isAdmin bool) string {
	m := Machine{Go: Go{File: filepath.Join(z.t.TempDir(), "env")}, Getenv: func(name string) string { return z.env[name] }}
	if err := writePrivate(m.File, []byte("GOPROXY="+z.goEnv["GOPROXY"])); err != nil {
		z.t.Fatal(err)
	}

	q, err := z.state.NewRequest(address)
	if err != nil {
		return err.Error()
	}
	q.Admin = isAdmin
	l, notes, err := m.NewLogin(z.t.Context(), z.state, q)
	if err != nil {
		return err.Error()
	}

	z.state.replaceWith(l)
	z.goEnv = plan(z.state, z.goEnv)
	notes = append(slices.Concat(notes, z.state.Leftovers(m.Getenv)), "signed in at "+l.Endpoint())

	// The next command starts from the file.
	saved, err := json.Marshal(z.state)
	z.state = new(State)
	if err != nil || json.Unmarshal(saved, z.state) != nil {
		z.t.Fatalf("the state does not survive its file: %v\n%s", err, saved)
	}
	return strings.Join(notes, "\n")
}

func TestLoginWithSeveralNames(t *testing.T) {
	for name, tt := range map[string]struct {
		steps   string
		goproxy string
		tokens  string // the names that get a token
		says    string // in the output of the last step
	}{
		"two zones":              {"login $A|$B", "$A|$B", "$A|$B", "signed in at $A"},
		"a renewal":              {"login $A|$B; login", "$A|$B", "$A|$B", ""},
		"the advice of a 401":    {"login $A|$B; login $B", "$A|$B", "$A|$B", ""},
		"a new order":            {"login $A|$B; login $B|$A; login", "$B|$A", "$B|$A", ""},
		"a name is added":        {"set $A; login $A; login $A|$B; login", "$A|$B", "$A|$B", ""},
		"a name is taken out":    {"set $A|$B; login $A|$B; login $A|$C; login", "$A|$C", "$A|$C", ""},
		"two logins become one":  {"login $A; login $B; login $A|$B", "$A|$B", "$A|$B", ""},
		"a second try":           {"login $A|$A/; login", "$A|$A/", "$A", ""},
		"a zone without quorum":  {"login $Q|$B", "$Q|$B", "$Q|$B", "signed in at $B"},
		"back from another":      {"login $A|$B; login $X; login $A", "$A|$B", "$X $A|$B", ""},
		"another mirror":         {"login $A|$X", "", "", "not the same mirror"},
		"no mirror":              {"login $A|$W", "", "", "not the same mirror"},
		"direct":                 {"login $A|direct", "", "", "leave it out"},
		"a comma":                {"login $A,$B", "", "", "'URL1|URL2'"},
		"an empty name":          {"login $A|", "", "", "want the address"},
		"a new name is down":     {"down B; login $A|$B", "$A", "$A", "run modmirror login '$A|$B'"},
		"the first name is down": {"down A; login $A|$B", "$B", "$B", "$A is left out"},
		"a checked name is down": {"login $A|$B; down A; login", "$A|$B", "$A|$B", "signed in at $B"},
		"all names are down":     {"login $A|$B; down A; down B; login", "$A|$B", "$A|$B", ""},

		"a name was checked against another mirror": {"login $A|$B; down A; login $X|$A", "$X", "$A|$B $X", "$A is left out"},

		"a balancer responds with 404": {"login $A|$B|$C; empty B; login", "$A|$C", "$A|$C", "login '$A|$B|$C'"},
		"the first one does":           {"login $A|$B|$C; empty A; login", "$B|$C", "$B|$C", "signed in at $B"},

		"an edge":                      {"login $E|$A", "$E|$A", "$E|$A", ""},
		"an admin names an edge":       {"admin $A|$E", "", "", "$E takes no admin token"},
		"an admin leaves the edge":     {"login $E|$A; admin $A", "$A", "$A", "$E is left out"},
		"also if the edge is down":     {"login $E|$A; down E; admin $A", "$A", "$A", "$E is left out"},
		"an admin has an edge's login": {"login $E; set $A|$E; admin $A", "$A", "$E $A", ""},
		"an admin's zone is down":      {"admin $A|$B; down A; admin", "$A|$B", "$A|$B", ""},

		"the user's second try stays":  {"login $A; set $A|$A/; login; login", "$A|$A/", "$A", ""},
		"/uncompressed stays":          {"login $A; set $A/uncompressed; login", "$A/uncompressed", "$A", ""},
		"only direct goes":             {"set $A|$A/,direct; login $A", "$A|$A/", "$A", ""},
		"the user's other mirror goes": {"login $A; set $A|$X; login", "$A", "$A", ""},
		"the user's zones stay":        {"login $A; set $A|$B; login", "$A|$B", "$A", "run modmirror login '$A|$B'"},
		"also if one is down":          {"set $A|$B; login $A; down B; login", "$A|$B", "$A", "gets no token"},
		"a 401 adds the user's zone":   {"set $A|$B; login $A; down A; login $B", "$A|$B", "$A|$B", ""},
		"a login for each zone":        {"login $B; login $A; set $A|$B; login", "$A|$B", "$A|$B", ""},
		"an export hides a name":       {"export $A; login $A|$B", "$A|$B", "$A|$B", "GOPROXY lacks $B"},
	} {
		t.Run(name, func(t *testing.T) {
			z := newZoneLaptop(t)
			var said string
			for step := range strings.SplitSeq(tt.steps, "; ") {
				said = z.run(step)
			}

			var addresses []string
			for _, l := range z.state.Logins {
				addresses = append(addresses, l.Address())
			}
			if got, want := strings.Join(addresses, " "), z.expand(tt.tokens); got != want {
				t.Errorf("the logins are %q, want %q", got, want)
			}
			if got, want := z.goEnv["GOPROXY"], z.expand(tt.goproxy); got != want {
				t.Errorf("GOPROXY=%s, want %s", got, want)
			}
			if want := z.expand(tt.says); !strings.Contains(said, want) {
				t.Errorf("the login says %q, want %q in it", said, want)
			}
		})
	}
}

func TestOtherProxiesStayBehindAllNames(t *testing.T) {
	s := &State{Logins: []Login{{URL: mirrorURL, Failover: []string{"https://far.test"}}}}
	have := plan(s, settings{"GOPROXY": mirrorURL + ",https://vendor.test", "GONOSUMDB": "b.test"})

	const want = mirrorURL + "|https://far.test,https://vendor.test"
	if again := plan(s, have); have["GOPROXY"] != want || again["GOPROXY"] != want {
		t.Errorf("GOPROXY=%s, then %s, want %s", have["GOPROXY"], again["GOPROXY"], want)
	}
}

// silentNetwork never responds, like a firewall that drops packets.
type silentNetwork struct{}

func (silentNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestLoginWaitsBrieflyForAnEntryOfGOPROXY(t *testing.T) {
	const silent = "https://silent.test"
	usual := client.Transport
	client.Transport = silentNetwork{}
	t.Cleanup(func() { client.Transport = usual })

	for name, tt := range map[string]struct {
		address string
		wait    time.Duration
		says    string // before the wait
	}{
		"the user has not typed it": {address: mirrorURL, wait: 3 * time.Second, says: silent},
		"the user has typed it":     {address: mirrorURL + "|" + silent, wait: readyTimeout + checkTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := Machine{Getenv: func(string) string { return mirrorURL + "," + silent + ",direct" }}
				q, err := new(State).NewRequest(tt.address)
				if err != nil {
					t.Fatal(err)
				}
				var out strings.Builder
				q.Out = &out

				began := time.Now()
				_, notes, err := m.NewLogin(t.Context(), new(State), q)

				if waited := time.Since(began); err != nil || waited != tt.wait {
					t.Errorf("NewLogin returns %v after %v, want nil after %v", err, waited, tt.wait)
				}
				if !strings.Contains(out.String(), tt.says) {
					t.Errorf("it says %q, want %q in it", &out, tt.says)
				}
				if want := "login '" + mirrorURL + "|" + silent + "'"; !strings.Contains(strings.Join(notes, ""), want) {
					t.Errorf("the notes are %q, want %q in them", notes, want)
				}
			})
		})
	}
}
