//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// This file has the state of a stored node, cluster, backup or bucket. In its functions, the flags
// of target make a command reach p.

var waivedModule = module.Version{Path: "example.com/denied", Version: "v1.1.0"}

// seedState gives p all the state that its release supports.
func (s *storedSite) seedState(p *harness.Process, target ...string) {
	s.T.Helper()
	if !s.has(levelOfTokens) {
		lib := s.AddPublic("lib")
		for _, path := range []string{harness.ArtifactPath(lib, artifact.Info), modAt(lib), zipAt(lib), lookupPath(lib)} {
			s.WantStatus(p, path, http.StatusOK)
		}
		return
	}

	s.WaitTreeSize(p) // so the feature level has risen
	read := append([]string{"--read", harness.CompanyHost}, target...)
	s.notes.Token, s.notes.Revoked = s.addToken("dev", read...), s.addToken("former", read...)
	s.old.MustRun(append([]string{"token", "revoke", "former"}, target...)...)

	modules := addRuledModules(s.Company)
	modules.fetch(harness.CompanyLogin(p, s.notes.Token))
	modules.refuse(s.old, target...)
	s.download(p, modules.public)
	s.download(p, s.AddPrivate("open/lib"))
	s.notes.Records, s.notes.PublicRecords = 5, 3

	if s.has(levelOfUploads) {
		s.notes.Publisher = seedUploads(s.Company, s.old, p, target...).publisher
		s.notes.Records += 2
		s.notes.PublicRecords++
	}
	if s.has(levelOfBuckets) {
		s.seedPeople(p, target...)
		s.notes.Records++
		s.notes.PublicRecords++
	}
	s.WaitSigned(p, s.notes.Records)
}

// seedPeople adds a personal token, a waiver, and the key that signs bundles.
func (s *storedSite) seedPeople(p *harness.Process, target ...string) {
	s.T.Helper()
	s.notes.SigningKey = s.old.MustRun(append([]string{"signing-key"}, target...)...)

	signedIn, _ := postForm(s.T, p, "/signin", url.Values{"token": {s.notes.Token}}, nil)
	form := url.Values{"days": {fmt.Sprint(personalDays)}, "label": {"laptop"}}
	_, page := postForm(s.T, p, "/account", form, signedIn.Cookies())
	if s.notes.Personal = regexp.MustCompile(`mmt_p_\w+`).FindString(string(page)); s.notes.Personal == "" {
		s.T.Fatalf("the account page has no token:\n%s", page)
	}

	s.Add(waivedModule.String() + "\n-- go.mod --\nmodule " + waivedModule.Path + "\n")
	var asked struct{ ID string }
	out := s.old.MustRun("waiver", "request", waivedModule.String(), "--reason", "a fix", "--json",
		"--server", p.URL, "--token-file", s.Write("personal-token", s.notes.Personal))
	s.must(json.Unmarshal([]byte(out), &asked))

	s.notes.Waiver = asked.ID
	s.old.MustRun(append([]string{"waiver", "approve", asked.ID, "--until", fmt.Sprint(waiverDays, "d")}, target...)...)
	s.WantStatus(p, zipAt(waivedModule), http.StatusOK)
}

// wantState verifies that p has the state of seedState.
func (s *storedSite) wantState(p *harness.Process, target ...string) {
	s.T.Helper()
	s.wantContents(p, target...)
	if s.has(levelOfTokens) {
		s.wantRecords(p)
	}
}

// wantContents verifies all state but the private checksum database.
func (s *storedSite) wantContents(p *harness.Process, target ...string) {
	s.T.Helper()
	modules := ruledModulesOf(s.Company)
	if !s.has(levelOfTokens) {
		modules.checkPublic(p)
		return
	}

	modules.check(p, s.notes.Token)
	s.WantStatus(harness.CompanyLogin(p, s.notes.Revoked), zipAt(modules.private), http.StatusUnauthorized)

	if s.has(levelOfUploads) {
		uploadDataOf(s.Company, s.notes.Publisher).check(p, target...)
	}
	if s.has(levelOfBuckets) {
		s.wantPeople(p, target...)
	}
}

func (s *storedSite) wantRecords(p *harness.Process) {
	s.T.Helper()
	s.WaitFor("the records of the private checksum database",
		func() bool { return s.WaitTreeSize(p) >= s.migratedRecords() }, p.Output)

	modules := ruledModulesOf(s.Company)
	s.WantResponse(harness.CompanyLogin(p, s.notes.Token), companyLookup(modules.private), http.StatusOK,
		s.Record(modules.private))
	s.wantVerifiedByNewestClient(p, modules.public)
}

func (s *storedSite) wantPeople(p *harness.Process, target ...string) {
	s.T.Helper()
	s.WantContains(s.MustRun(append([]string{"signing-key"}, target...)...), s.notes.SigningKey)

	person, private := harness.CompanyLogin(p, s.notes.Personal), zipAt(ruledModulesOf(s.Company).private)
	switch {
	case s.lasts(personalDays):
		s.WantStatus(person, private, http.StatusOK)
	case s.hasEnded(personalDays):
		s.WantStatus(person, private, http.StatusUnauthorized)
	}

	switch {
	case s.lasts(waiverDays):
		s.WantStatus(p, zipAt(waivedModule), http.StatusOK)
		s.WantResponse(person, "/v1/waivers", http.StatusOK, s.notes.Waiver)
	case s.hasEnded(waiverDays):
		s.WantResponse(p, zipAt(waivedModule), http.StatusForbidden, "suspicion")
	}
	s.WantContains(s.MustRun(append([]string{"audit"}, target...)...), "waiver approve")
}

// wantWrites has p commit a public version. If the release has private modules, p also commits one
// of them and a token. The name makes all three new.
func (s *storedSite) wantWrites(p *harness.Process, name string, target ...string) {
	s.T.Helper()
	s.WaitStatus(p, "/readyz?writes", http.StatusOK)
	wantCommitted(s.Cluster, &harness.Node{Process: p, Name: name}, s.AddPublic(name))
	if !s.has(levelOfTokens) {
		return
	}

	s.download(p, s.AddPrivate("open/"+name))
	token := s.MustRun(slices.Concat([]string{"token", "add", name, "--read", harness.CompanyHost}, target)...)
	reader := harness.CompanyLogin(p, strings.TrimSpace(token))
	s.WaitStatus(reader, zipAt(ruledModulesOf(s.Company).private), http.StatusOK)
}

// wantSingleNode verifies the node that runs in s.Data: it reaches the newest level, has the
// recorded state and no other records, and writes.
func (s *storedSite) wantSingleNode(p *harness.Process) {
	s.T.Helper()
	s.reachNewestLevel(p, "--data-dir", s.Data)
	if s.has(levelOfTokens) {
		s.WaitSigned(p, s.migratedRecords())
	}
	s.wantState(p, "--data-dir", s.Data)
	s.wantWrites(p, "later", "--data-dir", s.Data)
}
