package harness

import (
	"bufio"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os/exec"
	"strings"
)

// ApproveLogin runs cmd, which is modmirror login --no-browser. It approves the command's code at
// p, in a browser that signs in with the pasted token. The login must succeed. ApproveLogin returns
// its standard output.
func (s *Site) ApproveLogin(cmd *exec.Cmd, p *Process, pasted string) string {
	s.T.Helper()
	var stdout, stderr strings.Builder
	cmd.Stdout = &stdout
	pipe, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		s.T.Fatal(err)
	}

	jar, _ := cookiejar.New(nil) // it never fails
	browser := &http.Client{Jar: jar}
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		stderr.WriteString(lines.Text() + "\n")
		if code, ok := strings.CutPrefix(lines.Text(), "and enter the code "); ok {
			s.submit(browser, p.URL+"/signin", url.Values{"token": {pasted}})
			s.submit(browser, p.URL+"/device",
				url.Values{"code": {code}, "decision": {"approve"}, "confirm": {"I ran this command"}})
		}
	}

	if err := cmd.Wait(); err != nil {
		s.T.Fatalf("modmirror login: %v\n%s%s", err, &stderr, &stdout)
	}
	return stdout.String()
}

// submit sends a form, which must lead to a page with status 200.
func (s *Site) submit(browser *http.Client, to string, form url.Values) {
	s.T.Helper()
	resp, err := browser.PostForm(to, form)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()

	if page, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		s.T.Fatalf("POST %s: %s, %v\n%s", to, resp.Status, err, page)
	}
}
