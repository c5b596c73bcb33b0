//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// answerOf returns all that a client sees of an answer, apart from the date.
func answerOf(s *harness.Company, p *harness.Process, path string) (status int, header http.Header, body string) {
	s.T.Helper()
	resp, data, err := harness.CompanyGet(s.T.Context(), p, path, "X-Request-Id", "same-for-all")
	if err != nil {
		s.T.Fatal(err)
	}
	resp.Header.Del("Date")
	return resp.StatusCode, resp.Header, string(data)
}

// wantAlike checks that the answer for a path with "secret" is the same for other words of that length. It returns the status.
func wantAlike(s *harness.Company, p *harness.Process, path string) int {
	s.T.Helper()
	status, header, body := answerOf(s, p, path)
	for _, word := range []string{"unseen", "absent"} {
		got := fmt.Sprint(answerOf(s, p, strings.ReplaceAll(path, "secret", word)))
		if want := strings.ReplaceAll(fmt.Sprint(status, header, body), "secret", word); got != want {
			s.T.Errorf("GET %.200s tells that the module exists:\n%s\nfor an %s one:\n%s", path, want, word, got)
		}
	}
	return status
}

// wantShared checks the status, and whether a shared cache may keep the answer.
func wantShared(s *harness.Company, p *harness.Process, path string, status int, shared bool) {
	s.T.Helper()
	got, header, body := answerOf(s, p, path)
	control := header.Get("Cache-Control")
	if mayKeep := !strings.Contains(control, "private") && !strings.Contains(control, "no-store"); got != status || mayKeep != shared {
		s.T.Errorf("GET %s: %d, Cache-Control %q, %.200q; want %d, shared %t", path, got, control, body, status, shared)
	}
}

// Path and token alone decide about a private lookup. "secret" is in the log, "unseen" only at its source, and "absent" nowhere.
func TestOwnSumDBReadingRights(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	secret, public := s.AddPrivate("secret"), s.AddPublic("a")
	s.AddPrivate("unseen")
	p := s.Start(s.KeyFlag(), s.PrivateFlag("refused.example.test"))
	s.WaitSigned(p, 0)
	token := s.AddReadToken("member", harness.CompanyHost)
	member, auditor := harness.CompanyLogin(p, token), harness.CompanyLogin(p, s.AddReadToken("auditor", "*"))
	neighbor, stranger := harness.CompanyLogin(p, s.AddReadToken("neighbor", harness.CompanyHost+"/sec")), harness.CompanyLogin(p, "mmt_unknown")
	const hashes, data = harness.CompanyDB + "/tile/8/0/000.p/2", harness.CompanyDB + "/tile/8/data/000.p/2"

	// Clients with the right come first, and fill the caches.
	wantShared(s, member, companyLookup(secret), http.StatusOK, false)
	wantShared(s, member, harness.CompanyDB+"/lookup/"+harness.CompanyHost+"/absent@v1.0.0", http.StatusNotFound, false)
	wantShared(s, member, companyLookup(public), http.StatusOK, true)
	wantShared(s, auditor, data, http.StatusOK, false)
	s.WantResponse(auditor, data, http.StatusOK, s.Record(secret))
	wantShared(s, member, data, http.StatusForbidden, false)
	s.WantStatus(auditor, harness.CompanyDB+"/lookup/refused.example.test/secret@v1.0.0", http.StatusForbidden)
	s.Vault.Reset()
	wantShared(s, stranger, companyLookup(secret), http.StatusUnauthorized, false)
	wantShared(s, stranger, companyLookup(public), http.StatusOK, true)
	for client, refusal := range map[*harness.Process]int{p: http.StatusUnauthorized, neighbor: http.StatusForbidden} {
		for _, prefix := range []string{"", "/cached-only"} {
			wantAlike(s, client, prefix+companyLookup(secret))
			for _, path := range []string{companyLookup(secret), data, harness.CompanyDB + "/tile/8/data/007"} {
				wantShared(s, client, prefix+path, refusal, false)
			}
		}
		wantShared(s, client, companyLookup(public), http.StatusOK, true)
		wantShared(s, client, hashes, http.StatusOK, true)
		wantShared(s, client, harness.CompanyDB+"/tile/8/0/000.p/3", http.StatusNotFound, false) // this tile exists only after the next record
		for _, path := range []string{"/supported", "/latest", "/checkpoint"} {
			wantShared(s, client, harness.CompanyDB+path, http.StatusOK, false)
		}
		for _, path := range companyOddPaths() {
			if status := wantAlike(s, client, path); status/100 != 4 {
				t.Errorf("GET %.200s: %d, want a refusal", path, status)
			}
		}
	}
	if asked := s.Vault.Requests(); len(asked) != 0 {
		t.Errorf("clients without the right caused requests: %v", asked)
	}
	for _, r := range s.Upstream.Requests() {
		if strings.Contains(strings.ToLower(r.Path), ".test") || r.Header.Get("Authorization") != "" {
			t.Errorf("the public upstream got %v", r)
		}
	}
	texts := map[string]string{"the log": p.Output()}
	for _, path := range []string{"/", "/status", "/metrics", "/index"} {
		texts[path] = s.WantStatus(p, path, http.StatusOK)
	}
	for where, text := range texts {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "/secret") || strings.Contains(line, token) || strings.Contains(line, "PRIVATE+KEY") {
				t.Errorf("%s has %.400s", where, line)
			}
		}
	}
	s.MustRun("token", "revoke", "member", "--data-dir", s.Data)
	s.WaitStatus(member, companyLookup(secret), http.StatusUnauthorized)
}

// companyOddPaths returns other spellings of a private lookup and of a data tile, and malformed paths.
func companyOddPaths() (paths []string) {
	const m = harness.CompanyHost + "/secret"
	for _, rest := range []string{
		"/lookup/" + m, "/lookup/" + m + "@", "/lookup/" + m + "@latest", "/lookup/" + m + "@v1.0", "/lookup/" + m + "@v2.0.0",
		"/lookup/" + m + "@v1.0.0/", "/lookup/" + m + "@v1.0.0/go.mod", "/lookup/" + m + "@v1.0.0+incompatible", "/lookup/" + m + "@v1.0.0@v1.0.0",
		"/lookup/" + m + "@v1.0.0%00", "/lookup/" + m + "@v1.0.0%0a", "/lookup/" + m + "@v1.0.0?a=/tile/", "/lookup/" + m + "%40v1.0.0",
		"/lookup/" + m + "%2540v1.0.0", "/lookup/" + m + "/@v1.0.0", "/lookup/" + m + "%ff@v1.0.0", "/lookup/" + m + "/tile/8@v1.0.0",
		"/lookup/" + m + strings.Repeat("/long", 1000) + "@v1.0.0", "//lookup//" + m + "@v1.0.0", "/%6cookup/%63" + m[1:] + "@v1.0.0",
		"/lookup/C" + m[1:] + "@v1.0.0", "/lookup/!" + m + "@v1.0.0", "/lookup/" + harness.CompanyHost + "%2fsecret@v1.0.0",
		"/lookup/" + harness.CompanyHost + "./secret@v1.0.0", "/lookup/" + harness.CompanyHost + "/open/../secret@v1.0.0",
		"/lookup/" + harness.CompanyHost + "/open/%2e%2e/secret@v1.0.0", "/lookup/lookup/" + m + "@v1.0.0", "/tile/lookup/" + m + "@v1.0.0",
		"/other/lookup/" + m + "@v1.0.0",
		"/tile/8/%64ata/000.p/2", "/tile/8//data//000.p/2", "/tile/8%2fdata%2f000.p/2", "/tile/8/DATA/000.p/2", "/tile/8/-1/000.p/2",
		"/tile/8/0/../data/000.p/2", "/tile/1/data/000", "/tile/1/0/000", "/tile/8/0/000.p/0", "/tile/8/0/000.p/256", "/tile/8/63/000",
		"/tile/8/9223372036854775807/000", "/tile/8/0/x999/x999/x999/x999/x999/x999/999",
		"", "/", "/lookup", "/lookup/", "/tile/", "/latest/", "/key",
	} {
		paths = append(paths, harness.CompanyDB+rest)
	}
	return append(paths, "/sumdb/"+harness.DatabaseName+"/lookup/"+m+"@v1.0.0", "/sumdb/lookup/"+m+"@v1.0.0", "/sumdb/")
}

// A node that lacks the private entry for a module does not mistake the module's record for a
// public one.
func TestOwnSumDBWithoutPrivateEntry(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	secret := s.AddPrivate("secret")
	p := s.Start(s.KeyFlag(), s.PrivateFlag())
	s.WaitSigned(p, 0)
	s.WantStatus(harness.CompanyLogin(p, s.AddReadToken("member", harness.CompanyHost)), companyLookup(secret),
		http.StatusOK)
	s.MustStop(p)

	p = s.Start(s.KeyFlag())
	for _, path := range []string{companyLookup(secret), "/cached-only" + companyLookup(secret), "/prove/" + secret.String(), harness.CompanyDB + "/tile/8/data/000.p/1"} {
		if status := wantAlike(s, p, path); status/100 != 4 {
			t.Errorf("GET %s: %d, want a refusal", path, status)
		}
	}
}

func TestOwnSumDBWithRequiredLogin(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.KeyFlag(), "--require-login")
	member := harness.CompanyLogin(p, s.AddReadToken("member", harness.CompanyHost))
	s.WaitSigned(member, 0)
	for _, path := range []string{"/supported", "/latest", "/checkpoint", "/lookup/example.com/hello@v1.0.0", "/tile/8/0/000.p/1"} {
		wantShared(s, member, harness.CompanyDB+path, http.StatusOK, false)
		wantShared(s, p, harness.CompanyDB+path, http.StatusUnauthorized, false)
	}
	s.WantStatus(member, harness.CompanyDB+"/tile/8/data/000.p/1", http.StatusForbidden)
}
