//go:build long

package e2e

import (
	"bufio"
	"context"
	"io"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A single mirror's pages show its status, its stored modules and live events. They omit modules
// that have become private.
func TestPageOfMirror(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	p := s.Start()
	wants := func(path string, status int, texts ...string) string {
		t.Helper()
		got, body := s.GetHTML(p, path)
		for _, want := range texts {
			if got != status || !strings.Contains(body, want) {
				t.Errorf("%s: %d without %q:\n%s", path, got, want, body)
			}
		}
		return body
	}
	wants("/", 200, "go env -w GOPROXY="+p.URL, "This mirror is healthy")
	wants("/health", 200, "This mirror is healthy", "single node", harness.DatabaseName)
	if _, body := s.Get(p, "/"); strings.Contains(body, "<") || !strings.Contains(body, "go env -w GOPROXY="+p.URL+"\n") {
		t.Errorf("for terminals the page is\n%s", body)
	}
	wants("/modules/example.com/hello", 404, "no version of")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stream := s.Browse(ctx, p, "/events")
	defer stream.Body.Close()
	zip := "/example.com/hello/@v/v1.0.0.zip"
	s.WantStatus(p, zip, 200)
	lines := bufio.NewScanner(stream.Body)
	for told := false; !told && lines.Scan(); {
		told = strings.Contains(lines.Text(), "example.com/hello")
		if strings.Contains(lines.Text(), s.Upstream.URL()) {
			t.Errorf("the stream tells an address: %s", lines.Text())
		}
	}
	if err := lines.Err(); err != nil {
		t.Fatalf("the stream did not tell what came in: %v", err)
	}
	waitSearchFinds(s, p, "HELLO", `href="/modules/example.com/hello"`)
	wants("/", 200, "Recently stored", `href="/modules/example.com/`)
	page := wants("/modules/example.com/hello?tab=versions", 200, "1 version", harness.DatabaseName, "Committed", "✓")
	for _, m := range s.Upstream.Versions() {
		if m.Path == "example.com/hello" && m.Version == "v1.0.0" {
			sum, mod := s.Upstream.Sums(m)
			for _, want := range []string{strings.ReplaceAll(sum, "+", "&#43;"), strings.ReplaceAll(mod, "+", "&#43;"), artifact.DigestOf(s.Upstream.Artifact(m, artifact.Zip)).String()} {
				if !strings.Contains(page, want) {
					t.Errorf("the page of the module has no %s:\n%s", want, page)
				}
			}
		}
	}
	cancel()
	s.MustStop(p)

	p = s.Start("--private", "example.com/hello")
	wants("/modules/example.com/hello", 403, "not served here")
	if _, body := s.GetHTML(p, "/search?q=example.com"); strings.Contains(body, "example.com/hello") {
		t.Errorf("a private module is found:\n%s", body)
	}
	if strings.Contains(p.Output(), "/modules/") {
		t.Errorf("the log names a private module:\n%s", p.Output())
	}
}

// Each node shows the requests that it refused. If a peer caused the refusal, the page names it.
func TestRefusalIsShownWhereItWasAsked(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	for _, n := range s.Nodes {
		s.WaitInSyncAt(n) // a node owns no fetches while its last status is from the time of the election
	}
	hello := module.Version{Path: "example.com/hello", Version: "v1.0.0"}
	s.Upstream.Tamper(hello, artifact.Mod, func(b []byte) []byte { return append(b, "// evil\n"...) })
	elsewhere := 0
	for _, n := range s.Nodes {
		s.WantResponse(n.Process, harness.ArtifactPath(hello, artifact.Mod), 403, "checksum mismatch")
		_, page := s.GetHTML(n.Process, "/health")
		if !strings.Contains(page, "checksum mismatch") {
			t.Errorf("%s does not show what it refused:\n%s", n.Name, page)
		}
		for _, o := range s.Nodes {
			if strings.Contains(page, "node "+o.Name+" refused it") && o != n {
				elsewhere++
			}
		}
	}
	if elsewhere == 0 { // a newly started node may not know yet that another node is the owner
		t.Error("no node says that another one refused it")
	}
}

// One address gets only a share of the event streams, unless it may use all connections, as a
// balancer may.
func TestStreamsOfOneAddress(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for _, c := range []struct {
		flags []string
		want  int
	}{{nil, 429}, {[]string{"--max-connections-per-client", "4096"}, 200}} {
		p := s.Start(c.flags...)
		last := 0
		for range 64/4 + 1 {
			stream := s.Browse(ctx, p, "/events")
			defer stream.Body.Close()
			last = stream.StatusCode
		}
		if last != c.want {
			t.Errorf("with %q, one stream more than a quarter is answered with %d, want %d", c.flags, last, c.want)
		}
		s.MustStop(p)
	}
}

// A mirror that is stopped closes its event streams. Neither the drain delay nor the exit waits
// for them.
func TestStreamsEndWithDrain(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	p := s.Start("--drain-delay", "20s", "--drain-timeout", "20s")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	stream := s.Browse(ctx, p, "/events")
	defer stream.Body.Close()
	if line, err := bufio.NewReader(stream.Body).ReadString('\n'); line != "retry: 3000\n" || err != nil {
		t.Fatalf("the stream begins with %q, %v", line, err)
	}
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, stream.Body); err != nil {
		t.Errorf("the stream was cut: %v", err)
	}
	if status, body := s.Get(p, "/readyz"); status != 503 || !strings.Contains(body, "draining") { // proves that the drain delay is not over
		t.Errorf("after the end of the stream: %d %s", status, body)
	}
	s.WantStatus(p, "/healthz", 200)
	if status, body := s.Get(p, "/events"); status != 503 {
		t.Errorf("a stream begins while it drains: %d %s", status, body)
	}
	if _, body := s.GetHTML(p, "/"); !strings.Contains(body, "about to stop") {
		t.Errorf("the page does not say so:\n%s", body)
	}
}
