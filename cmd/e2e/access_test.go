package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// accessCase is a module whose version v1.0.0 is in some state, and what each route does with it.
// The client may read accessTeam and accessAcme.
//
// A result has the status, and the check that refused (see accessReasons). "login" means that the
// response is marked as depending on the login, and "unlogged" that the log omits the path.
type accessCase struct {
	name, path, alias string

	zip, lookup, proof string
	page               string // the page of the version; "no zip" if it offers no download
	review             string // a file of the zip, for an admin with the same permissions
	feed               string // /index: "listed", "go.mod" if it offers only that, or "hidden"
	inventory          string // /v1/modules: "listed" or "hidden"
}

const (
	accessTeam   = harness.CompanyHost + "/team"
	accessOpen   = harness.CompanyHost + "/open"       // needs no login
	accessSecret = harness.CompanyHost + "/hr/payroll" // the client may not read it
	accessAcme   = "example.com/acme"                  // is public at first, and then private
	accessOld    = "example.org/old"                   // is private at first, and then has no entry
)

// accessReasons names the checks by a part of their refusals.
var accessReasons = [][2]string{
	{"leads to another repository", "alias"},
	{"has no permission to read it", "path"},
	{"is a parent path", "parent"},
	{"came from the public upstream", "shadowed"},
	{"was removed", "removed"},
	{"rule: deny", "denied"},
}

// Pages are never cached, and never log their path. The two lists always need a login.
var accessCases = []accessCase{
	{name: "public", path: "example.com/public",
		zip: "200", lookup: "200", proof: "200",
		page: "200", review: "200", feed: "listed", inventory: "listed"},
	{name: "private", path: accessTeam + "/private",
		zip: "200 login", lookup: "200 login", proof: "200 login",
		page: "200", review: "200", feed: "listed", inventory: "listed"},
	{name: "no permission for the path", path: accessSecret,
		zip: "403 path login unlogged", lookup: "403 path login unlogged", proof: "403 path login unlogged",
		page: "403 path", review: "403 path", feed: "hidden", inventory: "hidden"},
	{name: "open", path: accessOpen + "/plain",
		zip: "200", lookup: "200", proof: "200",
		page: "200", review: "200", feed: "listed", inventory: "listed"},
	{name: "open, but the alias needs a login", path: accessOpen + "/moved", alias: accessTeam + "/new",
		zip: "200 login", lookup: "200 login", proof: "200 login",
		page: "200", review: "200", feed: "listed", inventory: "listed"},
	{name: "no permission for the alias", path: accessOpen + "/left", alias: accessSecret,
		zip: "403 alias login unlogged", lookup: "403 alias login unlogged", proof: "403 alias login unlogged",
		page: "403 alias", review: "403 alias", feed: "hidden", inventory: "hidden"},

	// The go command needs the go.mod and the checksums of versions that it does not build. The
	// page describes the version, and an admin may review the files before approving a waiver.
	{name: "denied", path: accessTeam + "/banned",
		zip: "403 denied login", lookup: "200 login", proof: "200 login",
		page: "200 no zip", review: "200", feed: "go.mod", inventory: "listed"},
	{name: "alias denied", path: accessTeam + "/renamed", alias: accessTeam + "/banned",
		zip: "403 denied login", lookup: "200 login", proof: "200 login",
		page: "200 no zip", review: "200", feed: "go.mod", inventory: "listed"},

	// A removed zip may contain a secret, so it is not reviewed either.
	{name: "removed", path: accessTeam + "/gone",
		zip: "403 removed login", lookup: "200 login", proof: "200 login",
		page: "200 no zip", review: "403 removed", feed: "go.mod", inventory: "hidden"},
	{name: "alias removed", path: accessTeam + "/former", alias: accessTeam + "/gone",
		zip: "403 removed login", lookup: "200 login", proof: "200 login",
		page: "200 no zip", review: "403 removed", feed: "go.mod", inventory: "hidden"},

	// A stranger's go.mod and checksums are refused too. An admin may review the files before
	// adopting them. A proof logs its path only after all checks have passed.
	{name: "shadowed", path: accessAcme + "/shadowed",
		zip: "403 shadowed login", lookup: "403 shadowed login", proof: "403 shadowed login unlogged",
		page: "200 no zip", review: "200", feed: "hidden", inventory: "hidden"},
	{name: "adopted", path: accessAcme + "/adopted",
		zip: "200 login", lookup: "200 login", proof: "200 login",
		page: "200", review: "200", feed: "listed", inventory: "listed"},
	{name: "adopted, and no permission for the alias", path: accessAcme + "/taken", alias: accessSecret,
		zip: "403 alias login unlogged", lookup: "403 alias login unlogged", proof: "403 alias login unlogged",
		page: "403 alias", review: "403 alias", feed: "hidden", inventory: "hidden"},

	// The order of the checks. The routes that may fetch must refuse before the fetch, and learn the
	// alias only from it. The other routes check the alias first. A download from git, whose list
	// needs the permission too, hides the refusal; see TestRefusalHidesVersionsOfAnotherRepository.
	{name: "denied, and no permission for the alias", path: accessTeam + "/banned/left", alias: accessSecret,
		zip: "403 denied login", lookup: "403 alias login unlogged", proof: "403 alias login unlogged",
		page: "403 alias", review: "403 alias", feed: "hidden", inventory: "hidden"},
	{name: "shadowed, and no permission for the alias", path: accessAcme + "/left", alias: accessSecret,
		zip: "403 shadowed login", lookup: "403 shadowed login", proof: "403 alias login unlogged",
		page: "403 alias", review: "403 alias", feed: "hidden", inventory: "hidden"},

	// No client can tell an unlisted version from a missing one.
	{name: "unlisted", path: accessOld + "/unlisted",
		zip: "404", lookup: "404", proof: "404",
		page: "404", review: "404", feed: "hidden", inventory: "hidden"},
	{name: "missing", path: accessOld + "/missing",
		zip: "404", lookup: "404", proof: "404",
		page: "404", review: "404", feed: "hidden", inventory: "hidden"},

	// The version is public, and the feed asks for permission only for private paths.
	{name: "parent of private modules", path: "parent.example.com/lib",
		zip: "404 parent unlogged", lookup: "404 parent unlogged", proof: "404 parent unlogged",
		page: "404 parent", review: "404 parent", feed: "listed", inventory: "hidden"},
}

// accessSite is a mirror that has the modules of accessCases.
type accessSite struct {
	*harness.Company
	p             *harness.Process
	client, admin string // tokens
	requests      int
}

func newAccessSite(t *testing.T) *accessSite {
	s := &accessSite{Company: harness.NewCompany(t, 0)}
	start := func(entries ...string) {
		s.p = s.Start(s.KeyFlag(), s.PrivateFlag(entries...), "--no-look-ahead", "--log-level=debug")
	}
	entry := func(match string) string { return fmt.Sprintf("{match: %s, upstream: %q}", match, s.Vault.URL()) }
	operator := func(args ...string) string {
		return strings.TrimSpace(s.MustRun(append(args, "--data-dir", s.Data)...))
	}

	start(entry(accessOld))
	s.WaitSigned(s.p, 0)
	s.client = operator("token", "add", "client", "--read", accessTeam, "--read", accessAcme)
	s.admin = operator("token", "add", "admin", "--read", accessTeam, "--read", accessAcme, "--admin")
	auditor := harness.CompanyLogin(s.p, s.AddReadToken("auditor", "*"))
	for _, c := range accessCases {
		if c.name != "missing" {
			s.store(auditor, c)
		}
	}

	s.MustStop(s.p)
	start(entry(accessAcme), entry("parent.example.com/lib/inner"))
	operator("private", "adopt", accessAcme+"/adopted")
	operator("private", "adopt", accessAcme+"/taken")
	operator("remove", accessTeam+"/gone@v1.0.0", "--reason", "has a password")
	operator("policy", "apply", s.Write("policy.yaml", "rules: [{deny: "+accessTeam+"/banned}]"))
	return s
}

// store adds the version to its source, and downloads it.
func (s *accessSite) store(p *harness.Process, c accessCase) {
	archive := harness.CompanyArchive(c.path)
	archive += fmt.Sprintf("-- .info --\n"+`{"Version":"v1.0.0","Origin":{"ReadAs":%q}}`, c.alias)
	if strings.HasPrefix(c.path, harness.CompanyHost) || strings.HasPrefix(c.path, accessOld) {
		s.Vault.Add(archive)
	} else {
		s.Add(archive)
	}

	for _, file := range []string{"mod", "info", "zip"} {
		s.WantStatus(p, "/"+c.path+"/@v/v1.0.0."+file, http.StatusOK)
	}
}

// result sends a request, and describes the response as in an accessCase.
func (s *accessSite) result(token, path string) string {
	s.T.Helper()
	s.requests++
	id := fmt.Sprint("access-", s.requests)
	resp, body, err := harness.CompanyGet(s.T.Context(), harness.CompanyLogin(s.p, token), path,
		"X-Request-Id", id, "Accept", "text/html")
	if err != nil {
		s.T.Fatal(err)
	}

	result := fmt.Sprint(resp.StatusCode)
	for _, reason := range accessReasons {
		if resp.StatusCode != http.StatusOK && strings.Contains(string(body), reason[0]) {
			result += " " + reason[1]
			break
		}
	}
	if result == "200" && strings.HasPrefix(path, "/modules/") && !strings.Contains(string(body), `.zip"`) {
		result += " no zip"
	}
	if strings.Contains(strings.Join(resp.Header["Vary"], ","), "Authorization") {
		result += " login"
	}

	line := " id=" + id + " method=GET path="
	s.WaitFor("log line of "+path, func() bool { return strings.Contains(s.p.Output(), line) }, s.p.Output)
	if strings.Contains(s.p.Output(), line+"(private)") {
		result += " unlogged"
	}
	return result
}

// pageResult is like result, for a page. It requires that the path is not logged.
func (s *accessSite) pageResult(token, path string) string {
	s.T.Helper()
	result, isUnlogged := strings.CutSuffix(s.result(token, path), " unlogged")
	if !isUnlogged {
		s.T.Errorf("the log has the path of %s, want (private)", path)
	}
	return result
}

// listing returns "listed" if a list of all modules names the path, and otherwise "hidden".
func (s *accessSite) listing(url, path string) string {
	if strings.Contains(s.WantStatus(harness.CompanyLogin(s.p, s.client), url, http.StatusOK), `"`+path+`"`) {
		return "listed"
	}
	return "hidden"
}

// The routes apply the same checks to a version, and differ only where accessCases gives a reason.
func TestAccessToAVersion(t *testing.T) {
	t.Parallel()
	s := newAccessSite(t)

	for _, want := range accessCases {
		s.Subtest(want.name, func(t *testing.T) {
			got, mv := want, want.path+"@v1.0.0"
			got.zip = s.result(s.client, "/"+want.path+"/@v/v1.0.0.zip")
			got.lookup = s.result(s.client, harness.CompanyDB+"/lookup/"+mv)
			got.proof = s.result(s.client, "/prove/"+mv)
			got.page = s.pageResult(s.client, "/modules/"+mv)
			got.review = s.pageResult(s.admin, "/raw/"+mv+"/a.go")
			got.inventory = s.listing("/v1/modules", want.path)

			got.feed = s.listing("/index?private=1", want.path)
			if got.feed == "hidden" && s.listing("/index?private=1&parts=1", want.path) == "listed" {
				got.feed = "go.mod"
			}

			if got != want {
				t.Errorf("\ngot  %#v\nwant %#v", got, want)
			}
		})
	}
}
