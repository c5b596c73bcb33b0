package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// answerOf returns all that a client sees of an answer, apart from the date.
func (s *companySite) answerOf(p *process, path string) (status int, header http.Header, body string) {
	s.t.Helper()
	resp, data, err := companyGet(s.t.Context(), p, path, "X-Request-Id", "same-for-all")
	if err != nil {
		s.t.Fatal(err)
	}
	resp.Header.Del("Date")
	return resp.StatusCode, resp.Header, string(data)
}

// wantAlike checks that the answer for a path with "secret" is the same for other words of that length. It returns the status.
func (s *companySite) wantAlike(p *process, path string) int {
	s.t.Helper()
	status, header, body := s.answerOf(p, path)
	for _, word := range []string{"unseen", "absent"} {
		got := fmt.Sprint(s.answerOf(p, strings.ReplaceAll(path, "secret", word)))
		if want := strings.ReplaceAll(fmt.Sprint(status, header, body), "secret", word); got != want {
			s.t.Errorf("GET %.200s tells that the module exists:\n%s\nfor an %s one:\n%s", path, want, word, got)
		}
	}
	return status
}

// wantShared checks the status, and whether a shared cache may keep the answer.
func (s *companySite) wantShared(p *process, path string, status int, shared bool) {
	s.t.Helper()
	got, header, body := s.answerOf(p, path)
	control := header.Get("Cache-Control")
	if mayKeep := !strings.Contains(control, "private") && !strings.Contains(control, "no-store"); got != status || mayKeep != shared {
		s.t.Errorf("GET %s: %d, Cache-Control %q, %.200q; want %d, shared %t", path, got, control, body, status, shared)
	}
}

// Path and token alone decide about a private lookup. "secret" is in the log, "unseen" only at its source, and "absent" nowhere.
func TestOwnSumDBReadingRights(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	secret, public := s.addPrivate("secret"), s.addPublic("a")
	s.addPrivate("unseen")
	p := s.start(s.keyFlag(), s.privateFlag("refused.example.test"))
	s.awaitSigned(p, 0)
	token := s.reader("member", companyHost)
	member, auditor := companyLogin(p, token), companyLogin(p, s.reader("auditor", "*"))
	neighbor, stranger := companyLogin(p, s.reader("neighbor", companyHost+"/sec")), companyLogin(p, "mmt_unknown")
	const hashes, data = companyDB + "/tile/8/0/000.p/2", companyDB + "/tile/8/data/000.p/2"

	// Clients with the right come first, and fill the caches.
	s.wantShared(member, companyLookup(secret), http.StatusOK, false)
	s.wantShared(member, companyDB+"/lookup/"+companyHost+"/absent@v1.0.0", http.StatusNotFound, false)
	s.wantShared(member, companyLookup(public), http.StatusOK, true)
	s.wantShared(auditor, data, http.StatusOK, false)
	s.says(auditor, data, http.StatusOK, s.record(secret))
	s.wantShared(member, data, http.StatusForbidden, false)
	s.want(auditor, companyDB+"/lookup/refused.example.test/secret@v1.0.0", http.StatusForbidden)
	s.vault.Reset()
	s.wantShared(stranger, companyLookup(secret), http.StatusUnauthorized, false)
	s.wantShared(stranger, companyLookup(public), http.StatusOK, true)
	for client, refusal := range map[*process]int{p: http.StatusUnauthorized, neighbor: http.StatusForbidden} {
		for _, prefix := range []string{"", "/cached-only"} {
			s.wantAlike(client, prefix+companyLookup(secret))
			for _, path := range []string{companyLookup(secret), data, companyDB + "/tile/8/data/007"} {
				s.wantShared(client, prefix+path, refusal, false)
			}
		}
		s.wantShared(client, companyLookup(public), http.StatusOK, true)
		s.wantShared(client, hashes, http.StatusOK, true)
		s.wantShared(client, companyDB+"/tile/8/0/000.p/3", http.StatusNotFound, false) // it exists with the next record
		for _, path := range []string{"/supported", "/latest", "/checkpoint"} {
			s.wantShared(client, companyDB+path, http.StatusOK, false)
		}
		for _, path := range companyOddPaths() {
			if status := s.wantAlike(client, path); status/100 != 4 {
				t.Errorf("GET %.200s: %d, want a refusal", path, status)
			}
		}
	}
	if asked := s.vault.Requests(); len(asked) != 0 {
		t.Errorf("clients without the right caused requests: %v", asked)
	}
	for _, r := range s.up.Requests() {
		if strings.Contains(strings.ToLower(r.Path), ".test") || r.Header.Get("Authorization") != "" {
			t.Errorf("the public upstream got %v", r)
		}
	}
	texts := map[string]string{"the log": p.output()}
	for _, path := range []string{"/", "/status", "/metrics", "/index"} {
		texts[path] = s.want(p, path, http.StatusOK)
	}
	for where, text := range texts {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "/secret") || strings.Contains(line, token) || strings.Contains(line, "PRIVATE+KEY") {
				t.Errorf("%s has %.400s", where, line)
			}
		}
	}
	s.does("token", "revoke", "member", "--data-dir", s.data)
	s.becomes(member, companyLookup(secret), http.StatusUnauthorized)
}

// companyOddPaths returns other spellings of a private lookup and of a data tile, and malformed paths.
func companyOddPaths() (paths []string) {
	const m = companyHost + "/secret"
	for _, rest := range []string{
		"/lookup/" + m, "/lookup/" + m + "@", "/lookup/" + m + "@latest", "/lookup/" + m + "@v1.0", "/lookup/" + m + "@v2.0.0",
		"/lookup/" + m + "@v1.0.0/", "/lookup/" + m + "@v1.0.0/go.mod", "/lookup/" + m + "@v1.0.0+incompatible", "/lookup/" + m + "@v1.0.0@v1.0.0",
		"/lookup/" + m + "@v1.0.0%00", "/lookup/" + m + "@v1.0.0%0a", "/lookup/" + m + "@v1.0.0?a=/tile/", "/lookup/" + m + "%40v1.0.0",
		"/lookup/" + m + "%2540v1.0.0", "/lookup/" + m + "/@v1.0.0", "/lookup/" + m + "%ff@v1.0.0", "/lookup/" + m + "/tile/8@v1.0.0",
		"/lookup/" + m + strings.Repeat("/long", 1000) + "@v1.0.0", "//lookup//" + m + "@v1.0.0", "/%6cookup/%63" + m[1:] + "@v1.0.0",
		"/lookup/C" + m[1:] + "@v1.0.0", "/lookup/!" + m + "@v1.0.0", "/lookup/" + companyHost + "%2fsecret@v1.0.0",
		"/lookup/" + companyHost + "./secret@v1.0.0", "/lookup/" + companyHost + "/open/../secret@v1.0.0",
		"/lookup/" + companyHost + "/open/%2e%2e/secret@v1.0.0", "/lookup/lookup/" + m + "@v1.0.0", "/tile/lookup/" + m + "@v1.0.0",
		"/other/lookup/" + m + "@v1.0.0",
		"/tile/8/%64ata/000.p/2", "/tile/8//data//000.p/2", "/tile/8%2fdata%2f000.p/2", "/tile/8/DATA/000.p/2", "/tile/8/-1/000.p/2",
		"/tile/8/0/../data/000.p/2", "/tile/1/data/000", "/tile/1/0/000", "/tile/8/0/000.p/0", "/tile/8/0/000.p/256", "/tile/8/63/000",
		"/tile/8/9223372036854775807/000", "/tile/8/0/x999/x999/x999/x999/x999/x999/999",
		"", "/", "/lookup", "/lookup/", "/tile/", "/latest/", "/key",
	} {
		paths = append(paths, companyDB+rest)
	}
	return append(paths, "/sumdb/"+databaseName+"/lookup/"+m+"@v1.0.0", "/sumdb/lookup/"+m+"@v1.0.0", "/sumdb/")
}

// A node that lacks the entry of a private module does not take its record for a public one.
func TestOwnSumDBWithoutPrivateEntry(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	secret := s.addPrivate("secret")
	p := s.start(s.keyFlag(), s.privateFlag())
	s.awaitSigned(p, 0)
	s.want(companyLogin(p, s.reader("member", companyHost)), companyLookup(secret), http.StatusOK)
	s.end(p)

	p = s.start(s.keyFlag())
	for _, path := range []string{companyLookup(secret), "/cached-only" + companyLookup(secret), "/prove/" + secret.String(), companyDB + "/tile/8/data/000.p/1"} {
		if status := s.wantAlike(p, path); status/100 != 4 {
			t.Errorf("GET %s: %d, want a refusal", path, status)
		}
	}
}

func TestOwnSumDBWithRequiredLogin(t *testing.T) {
	t.Parallel()
	s := newCompanySite(t, 0)
	p := s.start(s.keyFlag(), "--require-login")
	member := companyLogin(p, s.reader("member", companyHost))
	s.awaitSigned(member, 0)
	for _, path := range []string{"/supported", "/latest", "/checkpoint", "/lookup/example.com/hello@v1.0.0", "/tile/8/0/000.p/1"} {
		s.wantShared(member, companyDB+path, http.StatusOK, false)
		s.wantShared(p, companyDB+path, http.StatusUnauthorized, false)
	}
	s.want(member, companyDB+"/tile/8/data/000.p/1", http.StatusForbidden)
}
