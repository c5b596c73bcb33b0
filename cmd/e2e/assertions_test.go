package e2e

import (
	"io"
	"net/http"
	"strings"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// wantFailure runs a modmirror command that must fail with the given text.
func wantFailure(s *harness.Site, says string, args ...string) {
	s.T.Helper()
	out, errs, err := s.TryRun(args...)
	if err == nil || !strings.Contains(errs, says) {
		s.T.Errorf("modmirror %q: %v, want a refusal with %q\n%s%s", args, err, says, out, errs)
	}
}

// waitPageContains waits until a page of p contains text.
func waitPageContains(s harness.PolicySite, p *harness.Process, path, text string) {
	s.T.Helper()
	var body string
	s.WaitFor(text+" in "+path, func() bool {
		_, body = s.Get(p, path)
		return strings.Contains(body, text)
	}, func() string { return body })
}

// waitSearchFinds waits until the search page has text. The index is built in the background.
func waitSearchFinds(s *harness.Site, p *harness.Process, query, text string) {
	s.T.Helper()
	var body string
	found := poll.WaitUntil(30*time.Second, func() bool {
		var status int
		status, body = s.GetHTML(p, "/search?q="+query)
		return status == http.StatusOK && strings.Contains(body, text)
	})

	if !found {
		s.T.Fatalf("the search for %q never finds %q:\n%s", query, text, body)
	}
}

// waitUnready waits until n says with 503 why it is not ready.
func waitUnready(s *harness.Cluster, n *harness.Node, want string) {
	s.T.Helper()
	code, last := 0, ""
	s.WaitFor("a 503 of "+n.Name+" that says "+want, func() bool {
		resp, err := http.Get(n.URL + "/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		code, last = resp.StatusCode, string(b)
		return err == nil && code == 503 && strings.Contains(last, want)
	}, func() string { return last })
}
