package e2e

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// The readers. "wrong" has a right to other modules, "right" to guardTeam, and "auditor" to all.
// "wrong" and "revoked" may also publish what they read, and "right" may publish any path.
// "admin" has no reading right, and "revoked" had that of "auditor".
var guardReaders = []string{"anonymous", "wrong", "right", "auditor", "admin", "revoked"}

func isLoggedIn(reader string) bool { return reader != "anonymous" && reader != "revoked" }

const (
	guardTeam    = harness.CompanyHost + "/team"
	guardUploads = guardTeam + "/sdk"
	guardPseudo  = "v0.0.0-20240102030405-0123456789ab" // has the commit of v1.0.0
)

// guardState is a module whose version v1.0.0 is in some state. Its name appears in no other text.
type guardState struct {
	path     string
	readers  string // the readers with the right; "": all
	refusal  string // a word in the refusal of its info and zip; "": both are allowed
	private  bool
	uploaded bool
}

var guardStates = map[string]guardState{
	"public":          {path: "example.com/quince"},
	"denied":          {path: "example.com/quartz", refusal: "rule: deny"},
	"held":            {path: "example.com/quiver", refusal: "rule: hold"},
	"removed":         {path: "example.com/quokka", refusal: "was removed"},
	"blocked":         {path: "example.com/quasar", refusal: "rule: upstream-block"},
	"private":         {path: guardTeam + "/quorum9", private: true, readers: "right auditor"},
	"private open":    {path: harness.CompanyHost + "/open/quinoa", private: true},
	"private denied":  {path: guardTeam + "/quahog", private: true, readers: "right auditor", refusal: "rule: deny"},
	"private removed": {path: guardTeam + "/quetzal", private: true, readers: "right auditor", refusal: "was removed"},
	"private refused": {path: guardTeam + "/quagga", private: true, readers: "none"},
	"private moved":   {path: guardTeam + "/quilt", private: true, readers: "auditor"}, // it is read from another group

	"uploaded":         {path: guardUploads + "/quasi", private: true, uploaded: true, readers: "right auditor"},
	"uploaded removed": {path: guardUploads + "/quench", private: true, uploaded: true, readers: "right auditor", refusal: "was removed"},
}

// denial returns the status for a reader without the right, or 0.
func (st guardState) denial(reader string) int {
	switch {
	case st.readers == "" || slices.Contains(strings.Fields(st.readers), reader):
		return 0
	case isLoggedIn(reader) || st.readers == "none":
		return http.StatusForbidden
	}
	return http.StatusUnauthorized
}

// guardSpellings are other names of the same content. Each exists at the source, and is stored if it can be.
var guardSpellings = map[string]func(path string) module.Version{
	"plain":    func(p string) module.Version { return module.Version{Path: p, Version: "v1.0.0"} },
	"capitals": func(p string) module.Version { return module.Version{Path: capitalized(p), Version: "v1.0.0"} },
	".git":     func(p string) module.Version { return module.Version{Path: p + ".git", Version: "v1.0.0"} },
	"both": func(p string) module.Version {
		return module.Version{Path: capitalized(p) + ".GIT", Version: "v1.0.0"}
	},
	"pseudo-version": func(p string) module.Version { return module.Version{Path: p, Version: guardPseudo} },
}

func capitalized(path string) string { return strings.Replace(path, "/q", "/Q", 1) }

// guardEscapes are ways to write the same URL.
var guardEscapes = []*strings.Replacer{
	strings.NewReplacer(),
	strings.NewReplacer("!", "%21", ".git", "%2egit", "/q", "//%71"),
}

// guardRow is one request of a route. In url, {path} and {version} are escaped, and {name} is not.
type guardRow struct {
	method, url, body string
	want              func(st guardState, reader string) int  // the status
	shows             func(st guardState, reader string) bool // whether v1.0.0 or the module is named; optional
}

// guardZip is a body that stands for a valid zip of the version, with other files than the stored one.
const guardZip = "a zip of {name}"

// The rules of the routes.
func wantAlways(status int) func(guardState, string) int {
	return func(guardState, string) int { return status }
}

func wantValidOrNoLogin(_ guardState, reader string) int {
	if reader == "revoked" {
		return http.StatusUnauthorized
	}
	return http.StatusOK
}

func wantRight(st guardState, reader string) int { return cmp.Or(st.denial(reader), http.StatusOK) }

func wantAllowed(st guardState, reader string) int {
	if st.refusal != "" {
		return cmp.Or(st.denial(reader), http.StatusForbidden)
	}
	return wantRight(st, reader)
}

// An admin may read a refused zip, stored or not, but no removed one.
func wantSource(st guardState, reader string) int {
	if reader == "admin" && st.refusal != "was removed" {
		return wantRight(st, reader)
	}
	return wantAllowed(st, reader)
}

// The search for a package's module skips a version that was read from another group.
func wantPackage(st guardState, reader string) int {
	if st.readers == "auditor" && reader == "right" {
		return http.StatusNotFound
	}
	return wantSource(st, reader)
}

func wantLogin(only string, status int) func(guardState, string) int {
	return func(_ guardState, reader string) int {
		switch {
		case !isLoggedIn(reader):
			return http.StatusUnauthorized
		case only != "" && reader != only:
			return http.StatusForbidden
		}
		return status
	}
}

// Only "right" gets as far as the body of an upload, and only for an entry with uploads.
func wantUpload(status int) func(guardState, string) int {
	return func(st guardState, reader string) int {
		if !st.uploaded || st.refusal != "" {
			return wantLogin("", http.StatusForbidden)(st, reader)
		}
		return wantLogin("right", status)(st, reader)
	}
}

func wantPublic(private int) func(guardState, string) int {
	return func(st guardState, _ string) int {
		if st.private {
			return private
		}
		return http.StatusOK
	}
}

// A module of which the reader may see no version looks as if none were stored.
func wantLatest(st guardState, reader string) int {
	if st.readers == "auditor" && reader == "right" {
		return http.StatusNotFound
	}
	return wantRight(st, reader)
}

// An admin may look into a refused zip, but not into a removed one.
func wantNoImage(st guardState, reader string) int {
	opens := st.refusal == "" || reader == "admin" && st.refusal != "was removed"
	if opens {
		return cmp.Or(st.denial(reader), http.StatusNotFound)
	}
	return wantAllowed(st, reader)
}

// The search names a refused module, but not one whose versions are all removed.
func showsStored(st guardState, reader string) bool {
	return st.denial(reader) == 0 && st.refusal != "was removed"
}

// An admin sees all stored modules, also those that no client may read.
func showsInInventory(st guardState, reader string) bool {
	if reader == "admin" {
		return st.refusal != "was removed"
	}
	return isLoggedIn(reader) && showsStored(st, reader)
}

// A page that shows no version needs only the right to the path.
func wantPathRight(st guardState, reader string) int {
	if st.readers == "auditor" && reader == "right" {
		return http.StatusOK
	}
	return wantRight(st, reader)
}

func showsAllowed(st guardState, reader string) bool { return wantAllowed(st, reader) == http.StatusOK }

// Only a list from git says which repository it is from; see TestRightToTheRepositoryReallyRead.
func wantList(st guardState, reader string) int {
	if st.readers == "auditor" {
		st.readers += " right"
	}
	return wantRight(st, reader)
}

func showsInList(st guardState, reader string) bool {
	return wantList(st, reader) == http.StatusOK && st.refusal == ""
}

// guardRows has the rows of each route of the client port. A row without {path} or {name} is about all
// modules: its answer must name no private module to a reader without the right.
func guardRows() map[string][]guardRow {
	ok := wantAlways(http.StatusOK)
	moduleRows := func(file string, want func(guardState, string) int) []guardRow {
		return []guardRow{{url: "/{path}/" + file, want: want}, {url: "/cached-only/{path}/" + file, want: want},
			{method: "HEAD", url: "/{path}/" + file, want: want}}
	}
	fileRows := func(file string, want func(guardState, string) int, afterUpload int) []guardRow {
		return append(moduleRows(file, want), guardRow{method: "PUT", url: "/{path}/" + file, want: wantUpload(afterUpload)})
	}
	adminRows := func(path string) []guardRow {
		return []guardRow{{url: path, want: wantLogin("admin", http.StatusOK)},
			{method: "POST", url: path, body: "[", want: wantLogin("admin", http.StatusBadRequest)}}
	}
	forEdges := func(route string) []guardRow { // see TestStolenEdge for the token of an edge
		return []guardRow{
			{method: "POST", url: "/v1/edge/" + route, body: "{}", want: wantAlways(http.StatusUnauthorized)},
		}
	}
	sumDBRows := func(prefix string) []guardRow {
		return []guardRow{
			{url: prefix + harness.CompanyDB + "/lookup/{path}@{version}", want: wantRight},
			{url: prefix + "/sumdb/" + harness.DatabaseName + "/lookup/{path}@{version}",
				want: wantPublic(http.StatusForbidden)},
			{url: prefix + harness.CompanyDB + "/latest", want: ok},
			{url: prefix + harness.CompanyDB + "/tile/8/0/000.p/1", want: ok},
			{url: prefix + harness.CompanyDB + "/tile/8/data/000.p/1", want: wantLogin("auditor", http.StatusOK)},
		}
	}

	return map[string][]guardRow{
		"MODULE/@v/list": {{url: "/{path}/@v/list", want: wantList, shows: showsInList}},
		"MODULE/@latest": moduleRows("@latest", wantAllowed),
		"MODULE/@v/QUERY.info": {
			{url: "/{path}/@v/on-{version}.info", want: wantAllowed},
			{url: "/{path}/@v/0123456789ab.info", want: wantAllowed},
		},
		"MODULE/@v/VERSION.info": fileRows("@v/{version}.info", wantAllowed, http.StatusCreated),
		"MODULE/@v/VERSION.mod":  fileRows("@v/{version}.mod", wantRight, http.StatusConflict),
		"MODULE/@v/VERSION.zip":  fileRows("@v/{version}.zip", wantAllowed, http.StatusBadRequest),
		"/sumdb/":                sumDBRows(""),
		"/cached-only/sumdb/":    sumDBRows("/cached-only"),
		"/uncompressed":          {{url: "/uncompressed", want: ok}},
		"/uncompressed/": append(sumDBRows("/uncompressed"),
			guardRow{url: "/uncompressed/{path}/@v/list", want: wantList, shows: showsInList},
			guardRow{url: "/uncompressed/{path}/@v/{version}.info", want: wantAllowed},
			guardRow{url: "/uncompressed/{path}/@v/{version}.mod", want: wantRight},
			guardRow{url: "/uncompressed/{path}/@v/{version}.zip", want: wantAllowed},
			guardRow{url: "/uncompressed/cached-only/{path}/@v/{version}.zip", want: wantAllowed},
			guardRow{url: "/uncompressed/cached-only" + harness.CompanyDB + "/lookup/{path}@{version}",
				want: wantRight},
			guardRow{url: "/uncompressed/metrics", want: wantAlways(http.StatusNotFound)}),
		"/dl/": { // TestGoDownloadIsTheToolchainModule has the rules for toolchains
			{url: "/dl/?mode=json&include=all", want: ok},
			{url: "/dl/{path}/@v/{version}.zip", want: wantAlways(http.StatusNotFound)},
		},
		"/prove/": {{url: "/prove/{path}@{version}", want: wantRight}},
		"/modules/": {
			{url: "/modules/{path}", want: wantLatest},
			{url: "/modules/{path}@{version}", want: wantRight},
			{url: "/modules/{path}@{version}?format=json", want: wantRight},
			{url: "/modules/{path}?format=json", want: wantLatest},
			{url: "/modules/{path}@{version}/none.png", want: wantNoImage},
			{method: "POST", url: "/modules/{path}@{version}", want: wantAllowed},
		},
		"/health":      {{url: "/health", want: ok}, {url: "/health?period=30d", want: ok}},
		"/robots.txt":  {{url: "/robots.txt", want: ok}},
		"/v1/program/": {{url: "/v1/program/", want: ok}},
		"/manual":      {{url: "/manual", want: ok}},
		"/manual/":     {{url: "/manual/access", want: ok}},
		"/pkg/":        guardPackageRows,
		"/src/":        guardSourceRows,
		"/raw/":        {{url: "/raw/{path}@{version}/a.go", want: wantSource}},
		"/dependents/": {{url: "/dependents/{path}", want: wantPathRight}},
		"/diff/": {
			{url: "/diff/{path}?from={version}&to={version}", want: wantSource},
			{url: "/diff/{path}?to={version}&format=json", want: wantSource},
			{method: "POST", url: "/diff/{path}?from={version}&to={version}", want: wantSource},
			{url: "/{path}/@v/{version}.zip", want: wantAllowed}, // a review has opened nothing
		},
		"/index": {
			{url: "/index", want: ok,
				shows: func(st guardState, _ string) bool { return !st.private && st.refusal == "" }},
			{url: "/index?private=1", want: wantLogin("", http.StatusOK),
				shows: func(st guardState, reader string) bool {
					return isLoggedIn(reader) && showsAllowed(st, reader)
				}},
			{url: "/index?private=1&parts=1", want: wantLogin("", http.StatusOK)},
		},
		"/search": {{url: "/search?q=/q", want: ok, shows: showsStored}, {url: "/search", want: ok}, guardSynopsisRow,
			{url: "/search?sort=size", want: ok}, {url: "/search?sort=downloads&format=json", want: ok}},
		"/":        {{url: "/", want: ok}, {url: "/?all=1", want: ok}},
		"/events":  {{method: "HEAD", url: "/events", want: ok}}, // the stream has the same parts as /health
		"/assets/": {{url: "/assets/none", want: wantAlways(http.StatusNotFound)}},
		"/healthz": {{url: "/healthz", want: ok}},
		"/readyz":  {{url: "/readyz", want: ok}},
		"/metrics": {{url: "/metrics", want: ok}},
		"/status":  {{url: "/status", want: ok}},
		"/vulndb":  {{url: "/vulndb", want: wantAlways(http.StatusNotFound)}},
		"/vulndb/": {{url: "/vulndb/index/db.json", want: wantAlways(http.StatusNotFound)}},

		"/upload":      {{method: "PUT", url: "/upload", body: guardZip, want: wantUpload(http.StatusConflict)}},
		"/VERSION.zip": {{method: "PUT", url: "/{version}.zip", body: guardZip, want: wantUpload(http.StatusConflict)}},

		"/api/system/version":             {{url: "/api/system/version", want: ok}},
		"/artifactory/api/system/version": {{url: "/artifactory/api/system/version", want: ok}},

		"/v1/me":        {{url: "/v1/me", want: wantLogin("", http.StatusOK)}},
		"/v1/me/tokens": {{url: "/v1/me/tokens", want: wantLogin("", http.StatusOK)}},
		"/v1/me/tokens/revoke": {
			{method: "POST", url: "/v1/me/tokens/revoke", body: "[", want: wantLogin("", http.StatusBadRequest)},
		},
		"/v1/tokens/edit":   adminRows("/v1/tokens/edit")[1:],
		"/v1/tokens/rotate": adminRows("/v1/tokens/rotate")[1:],

		"/v1/edge/poll":    forEdges("poll"),
		"/v1/edge/readers": forEdges("readers"),
		"/v1/edge/sums":    forEdges("sums"),
		"/v1/edge/feed":    forEdges("feed"),
		"/v1/edge/ledger":  forEdges("ledger"),
		"/v1/edge/modules": forEdges("modules"),

		"/signin": {
			{url: "/signin", want: ok},
			{method: "POST", url: "/signin", want: wantAlways(http.StatusBadRequest)},
		},
		"/signin/callback": {{url: "/signin/callback?code=a&state=b", want: wantAlways(http.StatusBadRequest)}},
		"/signout":         {{method: "POST", url: "/signout", want: ok}},
		"/account": {
			{url: "/account", want: wantLogin("", http.StatusOK)},
			{method: "POST", url: "/account", want: wantLogin("", http.StatusBadRequest)},
		},
		"/device": {
			{url: "/device", want: wantLogin("", http.StatusOK)},
			{method: "POST", url: "/device", want: wantLogin("", http.StatusOK)},
		},
		"/v1/device":      {{method: "POST", url: "/v1/device", body: "{}", want: ok}},
		"/v1/device/poll": {{method: "POST", url: "/v1/device/poll", body: "{}", want: ok}},
		"/v1/setup":       {{url: "/v1/setup", want: wantValidOrNoLogin}},

		"/admin":  adminRows("/admin")[:1],
		"/admin/": {adminRows("/admin/audit")[0], adminRows("/admin/requests")[0], adminRows("/admin/waivers/approve")[1]},
		"/refused/": {{url: "/refused/{path}@{version}", want: wantRight},
			{method: "POST", url: "/refused/{path}@{version}", want: func(st guardState, reader string) int {
				if isLoggedIn(reader) && st.refusal == "was removed" {
					return cmp.Or(st.denial(reader), http.StatusForbidden)
				}
				// The request gives no reason.
				return cmp.Or(st.denial(reader), wantLogin("", http.StatusBadRequest)(st, reader))
			}}},
		"/v1/waivers": {{url: "/v1/waivers", want: wantLogin("", http.StatusOK)},
			{method: "POST", url: "/v1/waivers", body: "[", want: wantLogin("", http.StatusBadRequest)}},
		"/v1/waivers/approve": adminRows("/v1/waivers/approve")[1:],
		"/v1/waivers/decline": adminRows("/v1/waivers/decline")[1:],
		"/v1/policy/history":  adminRows("/v1/policy/history")[:1],

		"/v1/modules": {
			{url: "/v1/modules", want: wantLogin("", http.StatusOK), shows: showsInInventory},
			{url: "/v1/modules?versions=1", want: wantLogin("", http.StatusOK), shows: showsInInventory},
			{url: "/v1/modules?limit=1&after=" + guardTeam, want: wantLogin("", http.StatusOK)},
		},

		"/who":              {{url: "/who?q=*", want: wantLogin("", http.StatusOK)}, guardRecentRow},
		"/v1/who":           {{url: "/v1/who", want: wantLogin("", http.StatusOK)}},
		"/v1/affected":      {{url: "/v1/affected", want: wantLogin("", http.StatusOK)}},
		"/v1/tokens":        adminRows("/v1/tokens"),
		"/v1/tokens/revoke": adminRows("/v1/tokens/revoke")[1:],
		"/v1/removals":      adminRows("/v1/removals"),
		"/v1/policy":        adminRows("/v1/policy"),
		"/v1/blocks":        adminRows("/v1/blocks")[:1],
		"/v1/cluster":       adminRows("/v1/cluster")[:1],
		"/v1/audit":         adminRows("/v1/audit")[:1],
		"/v1/requests":      {{url: "/v1/requests", want: wantLogin("", http.StatusOK)}},
		"/requests":         {{url: "/requests", want: wantLogin("", http.StatusOK)}},
		"/v1/scrub":         adminRows("/v1/scrub"),
		"/v1/gc":            adminRows("/v1/gc")[1:],
		"/v1/signing-key":   adminRows("/v1/signing-key")[1:],
		"/v1/shadowed":      adminRows("/v1/shadowed"),
		"/v1/moved-tags":    adminRows("/v1/moved-tags")[1:],
		"/webhook":          {{method: "POST", url: "/webhook", body: "{}", want: wantAlways(http.StatusForbidden)}},
		"/warm": {{method: "POST", url: "/warm", body: "{name}@{version}\n",
			want: func(st guardState, reader string) int {
				if isLoggedIn(reader) && !showsAllowed(st, reader) {
					return http.StatusUnprocessableEntity
				}
				return wantLogin("", http.StatusOK)(st, reader)
			}}},
		"/warm/packages": {{url: "/warm/packages?of={name}@{version}", want: wantAllowed}},
	}
}

// guardSite is a mirror that has all states and readers.
type guardSite struct {
	*harness.Company
	p      *harness.Process
	tokens map[string]string
}

func newGuardSite(t *testing.T) *guardSite {
	s := &guardSite{Company: harness.NewCompany(t, 0), tokens: map[string]string{}}
	start := func(refused ...string) {
		s.p = s.Start(s.KeyFlag(), s.PrivateFlag(append(refused, "{match: "+guardUploads+", uploads: true}")...),
			"--malware-recheck=1s", "--malware-recheck-rate=6000", "--no-look-ahead")
	}
	start()
	s.WaitSigned(s.p, 0)

	operator := func(args ...string) string {
		return strings.TrimSpace(s.MustRun(append(args, "--data-dir", s.Data)...))
	}
	rights := map[string]string{
		"wrong": harness.CompanyHost + "/tea", "right": guardTeam, "auditor": "*", "revoked": "*",
	}
	publishes := map[string]string{"wrong": rights["wrong"], "right": "*", "revoked": "*"}
	for name, right := range rights {
		s.tokens[name] = operator("token", "add", name, "--read", right, "--publish", publishes[name])
	}
	s.tokens["admin"] = operator("token", "add", "admin", "--admin")

	store := func(reader string) {
		for name, st := range guardStates {
			for _, spell := range guardSpellings {
				files := []string{"{version}.mod", "{version}.info", "{version}.zip"}
				if name == "held" { // a hold does not refuse stored zips
					files = files[:2]
				}
				for _, file := range files {
					status, body := s.ask(guardRow{url: "/{path}/@v/" + file}, spell(st.path), guardEscapes[0], reader)
					if status != http.StatusOK && reader == "revoked" {
						t.Fatalf("%s %s: got %d %q, want 200", spell(st.path), file, status, body)
					}
				}
			}
		}
	}
	for name, st := range guardStates {
		for _, spell := range guardSpellings {
			s.publish(spell(st.path), st.private, name == "private moved")
			if st.uploaded {
				harness.Upload(s.p.URL, s.tokens["right"], bytes.NewReader(s.Vault.Artifact(spell(st.path), artifact.Zip)))
			}
		}
	}

	store("revoked")
	s.MustStop(s.p)
	start(guardStates["private refused"].path)
	store("auditor") // fills the memory caches; later changes must leave nothing stale
	s.WantStatus(harness.CompanyLogin(s.p, s.tokens["revoked"]), "/v1/who", http.StatusOK)

	operator("token", "revoke", "revoked")
	path := func(state string) string { return guardStates[state].path }
	rules := s.Write("policy.yaml", fmt.Sprintf("rules: [{deny: [%s, %s], versions: '>=v1.0.0'}, {hold: %s, for: 7d}]",
		path("denied"), path("private denied"), path("held")))
	refused, _, _ := s.TryRun("policy", "test", rules, "--data-dir", s.Data) // it exits with 1
	for _, spell := range guardSpellings {
		s.WantContains(refused, spell(path("denied")).String())
	}

	operator("policy", "apply", rules)
	for _, state := range []string{"removed", "private removed"} {
		operator("remove", path(state)+"@v1.0.0", "--reason", "has a password")
	}

	for _, spell := range guardSpellings { // each is a separate upload
		operator("remove", spell(path("uploaded removed")).String(), "--reason", "has a password")
	}

	blocked := "/" + path("blocked") + "/@v/v1.0.0"
	s.Upstream.Status(blocked, http.StatusForbidden, mirrortest.MalwareText)
	s.WaitStatus(s.p, blocked+".zip", http.StatusForbidden)
	s.WaitFor("complete index", func() bool { // the first search builds it, and waits only briefly
		status, page := s.GetHTML(s.p, "/search")
		return status == http.StatusOK && !strings.Contains(page, "Incomplete")
	}, s.p.Output)
	return s
}

// publish adds a version to its source, with a branch and a commit that resolve to it.
func (s *guardSite) publish(mv module.Version, private, moved bool) {
	origin := fmt.Sprintf(`"Hash":"0123456789ab%028d"`, 0)
	if moved {
		origin += `,"ReadAs":"` + harness.CompanyHost + `/hr/payroll"`
	}
	archive := fmt.Sprintf("%s\n-- go.mod --\nmodule %s\n-- a.go --\npackage a\n", mv, mv.Path)
	archive += fmt.Sprintf("-- .info --\n{\"Version\":%q,\"Origin\":{%s}}", mv.Version, origin)
	archive += guardDocuments
	archive += "\n-- text --\n" + strings.Repeat("worth repacking\n", 50)

	source := s.Upstream
	if private {
		source = s.Vault
		source.Add(archive)
	} else {
		s.Add(archive)
	}
	source.Alias(mv.Path, "on-"+mv.Version, mv.Version)
	source.Alias(mv.Path, "0123456789ab", "v1.0.0")
}

// ask sends the request of a row.
func (s *guardSite) ask(row guardRow, mv module.Version, escape *strings.Replacer, reader string) (int, string) {
	s.T.Helper()
	path, _ := module.EscapePath(mv.Path) // it is valid, or not used
	fill := strings.NewReplacer("/{path}", escape.Replace("/"+path), "{name}", mv.Path, "{version}", mv.Version).Replace
	content := fill(row.body)
	if row.body == guardZip {
		content = string(mirrortest.Zip(mv, map[string]string{"go.mod": "module " + mv.Path}))
	}

	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, row.method, s.p.URL+fill(row.url), strings.NewReader(content))
	if err != nil {
		s.T.Fatal(err)
	}
	r.Header.Set("Accept", "text/html")
	if token := s.tokens[reader]; token != "" {
		r.SetBasicAuth("any", token)
	}

	client := http.Client{CheckRedirect: func(next *http.Request, _ []*http.Request) error {
		if next.URL.Path == "/signin" && row.url != "/signout" {
			return http.ErrUseLastResponse
		}
		return nil
	}}
	resp, err := client.Do(r)
	if err != nil {
		s.T.Fatalf("%v\n%s", err, s.p.Output())
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatal(err)
	}

	// A client that keeps trying gets this instead of 401.
	if resp.StatusCode == http.StatusTooManyRequests && reader == "revoked" {
		return http.StatusUnauthorized, string(body)
	}
	if resp.StatusCode == http.StatusSeeOther && reader == "anonymous" { // a browser gets this instead of 401
		return http.StatusUnauthorized, string(body)
	}
	return resp.StatusCode, string(body)
}

// checkOne checks a row that is about one module, under all its spellings.
func (s *guardSite) checkOne(row guardRow, reader, state string, st guardState) {
	if st.uploaded { // it has no branches, and only a pseudo-version has a commit
		row.url = strings.NewReplacer("on-{version}", "{version}", "0123456789ab", "{version}").Replace(row.url)
	}

	for spelling, spell := range guardSpellings {
		for i, escape := range guardEscapes {
			if i > 0 && spelling != "both" { // the spelling "both" escapes every possible character
				break
			}

			status, body := s.ask(row, spell(st.path), escape, reader)
			if want := row.unmetExpectation(st, reader, status, body); want != "" {
				s.T.Errorf("%s %s (reader %q, state %q, spelling %q) = %d %.200q, want %s",
					cmp.Or(row.method, "GET"), row.url, reader, state, spelling, status, body, want)
				return
			}
		}
	}
}

// unmetExpectation describes the first expectation that a response fails, or returns "".
func (row guardRow) unmetExpectation(st guardState, reader string, status int, body string) string {
	want := row.want(st, reader)
	isDenied := st.denial(reader) != 0
	explainsRules := row.method == "" && !strings.Contains(row.url, "/sumdb/")
	needsReason := want == http.StatusForbidden && !isDenied && explainsRules
	hasDetails := st.refusal != "" && strings.Contains(body, st.refusal) || strings.Contains(body, "payroll")

	switch {
	case status != want:
		return fmt.Sprint(want)
	case needsReason && !strings.Contains(body, st.refusal):
		return fmt.Sprintf("the reason %q", st.refusal)
	case isDenied && hasDetails:
		return "no details of the module for a client without permission"
	case row.shows != nil && strings.Contains(body, "v1.0.0") != row.shows(st, reader):
		return fmt.Sprint("v1.0.0 listed: ", row.shows(st, reader))
	case row.url == "/modules/{path}@{version}" && strings.Contains(body, `.zip"`) != showsAllowed(st, reader):
		return fmt.Sprint("a link to the zip: ", showsAllowed(st, reader))
	}
	return ""
}

// checkAll checks a row that is about all modules.
func (s *guardSite) checkAll(row guardRow, reader string) {
	request := fmt.Sprintf("%s %s (reader %q)", cmp.Or(row.method, "GET"), row.url, reader)
	status, body := s.ask(row, module.Version{}, guardEscapes[0], reader)
	if want := row.want(guardState{}, reader); status != want {
		s.T.Errorf("%s = %d %.200q, want %d", request, status, body, want)
	}

	isAdminRoute := strings.HasPrefix(row.url, "/v1/") || strings.HasPrefix(row.url, "/who") ||
		strings.HasPrefix(row.url, "/admin") || strings.HasPrefix(row.url, "/health")
	maySeeAll := reader == "auditor" || reader == "admin" && isAdminRoute // an admin can give itself any right

	for state, st := range guardStates {
		named := strings.Contains(strings.ToLower(body), st.path[strings.LastIndexByte(st.path, '/')+1:])
		// A client's own requests have the paths that it has sent, also if these lead to another repository.
		isOwnPath := strings.HasSuffix(row.url, "/requests") && st.readers == "auditor" && reader == "right"
		leaks := named && st.denial(reader) != 0 && !maySeeAll && !isOwnPath
		if leaks || row.shows != nil && named != row.shows(st, reader) {
			s.T.Errorf("%s names the %s module: got %v, want %v", request, state, named, !named)
		}
	}
}

// Permissions, policy and removals hold on every route, for every kind of client, every state of a
// version and every spelling of its name.
func TestGuardOnEveryRoute(t *testing.T) {
	t.Parallel()
	rows := guardRows()

	var routes []string
	for _, route := range routesOf(t, server.ClientPort) {
		if !slices.Contains(routes, route.Path()) {
			routes = append(routes, route.Path())
		}
	}

	t.Run("no path prefix can hide a route", func(t *testing.T) {
		for _, route := range routes {
			// Releases allow these as prefixes. The route then works below the prefix.
			mayBePrefix := route == "/dl/" || route == "/upload" || strings.HasSuffix(route, "/api/system/version")
			if route == "/" || mayBePrefix || route[0] != '/' {
				continue
			}
			if _, err := config.ParsePrefixes([]string{route}); err == nil {
				t.Errorf("ParsePrefixes(%q) succeeds, want an error: add it to the endpoints in package config", route)
			}
		}
	})

	t.Run("guardRows matches the route table", func(t *testing.T) {
		for _, route := range routes {
			if len(rows[route]) == 0 {
				t.Errorf("got no rows for %s, want at least one: add them to guardRows", route)
			}
		}
		if got, want := len(rows), len(routes); got != want {
			t.Errorf("got rows for %d routes, want %d", got, want)
		}
	})

	s := newGuardSite(t)
	for _, route := range routes {
		s.Subtest("route "+route, func(*testing.T) {
			for _, row := range rows[route] {
				s.checkRow(row)
			}
		})
	}
}

// checkRow sends the request of a row as each reader.
func (s *guardSite) checkRow(row guardRow) {
	namesModule := strings.Contains(row.url+row.body, "{path}") || strings.Contains(row.url+row.body, "{name}")

	for _, reader := range guardReaders {
		if !namesModule {
			s.checkAll(row, reader)
			continue
		}
		for state, st := range guardStates {
			s.checkOne(row, reader, state, st)
		}
	}
}

// routesOf returns the rows of the route table for a port.
func routesOf(t *testing.T, port server.Ports) []server.Route {
	t.Helper()
	var c config.Node
	c.Flags(pflag.NewFlagSet("serve", pflag.ContinueOnError))
	c.DataDir, c.Offline, c.Cluster.PeerListen = t.TempDir(), true, "localhost:0"

	n, err := server.Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	return slices.DeleteFunc(slices.Clone(n.Routes()), func(r server.Route) bool { return r.Ports&port == 0 })
}
