//go:build long

package e2e

import (
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

func TestWarmAndWebhook(t *testing.T) {
	t.Parallel()
	const secret = "0123456789abcdef"
	s := newMoveSite(t)
	ours, theirs := releaseMoved(s, movePrivate+"/ours@v1.0.0"), releaseMoved(s, movePrivate+"/theirs@v1.0.0")
	toolchain := s.Upstream.AddToolchain("go1.99.0")
	zip, mod := s.Upstream.Sums(toolchain)
	s.DB.Add(toolchain, zip, mod)
	p := s.Start(append(moveConfig(s, ""), "--webhook-secret-file", s.Write(s.Dir+"/secret", secret+"\r\n"))...)
	out, err := s.Command(s.Bin, "token", "add", "ci", "--read", ours.Path, "--data-dir", s.Data).Output()
	if err != nil {
		t.Fatal(err)
	}
	bearer := "Bearer " + strings.TrimSpace(string(out))
	post := func(path, body string, status int, part string, header ...string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if b, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != status || !strings.Contains(string(b), part) {
			t.Errorf("POST %s: %d %s, %v; want %d with %q", path, resp.StatusCode, b, err, status, part)
		}
	}
	build := "module app\ngo 1.99\n" + goSumOf(s, ours)
	post("/warm", build, 401, "token")
	post("/warm", build, 403, "cross-origin", "Authorization", bearer, "Sec-Fetch-Site", "cross-site")
	post("/warm", "\n<html>", 400, "body:2:", "Authorization", bearer)
	post("/warm", goSumOf(s, theirs), 422, "no permission", "Authorization", bearer)
	if asked := s.Old.Requests(); len(asked) > 0 {
		t.Errorf("refused calls caused the requests %v", asked)
	}
	post("/warm?platform="+runtime.GOOS+"/"+runtime.GOARCH, build, 200, `"fetched":2`, "Authorization", bearer, "Accept", "application/json")
	s.WantStatus(p, storedPath(toolchain, artifact.Zip), 200)
	post("/warm", ours.Path+" v1.0.0 "+zip, 422, "body:1 has "+zip, "Authorization", bearer)

	s.Write(s.Dir+"/go.mod", "module app\ngo 1.99\n")
	s.Write(s.Dir+"/go.sum", goSumOf(s, ours))
	s.WantExit(s.Command(s.Bin, "warm", "go.sum", "--server", p.URL), 1, "see --token-file", "toolchains: go1.99.0.")
	piped := s.Command(s.Bin, "warm", "--server", p.URL, "--token-file", s.Write(s.Dir+"/token", string(out)))
	piped.Stdin = strings.NewReader(ours.Path + "@latest\n")
	s.WantExit(piped, 0, "0 fetched, 1 already stored")
	s.WantExit(s.Command(s.Bin, "warm", "--server", p.URL), 2, "nothing to warm")

	event := `{"ref":"refs/tags/v1.0.0","after":"1","project":{"web_url":"https://` + theirs.Path + `"}}`
	post("/webhook", event, 403, "secret")
	post("/webhook", event, 202, theirs.String(), "X-Gitlab-Token", secret)
}
