//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
)

// The commands for waivers, with the real go command, a private module and a receiver of events.
func TestWaiverCommands(t *testing.T) {
	t.Parallel()
	events := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `"event"`) {
			events <- string(body)
		}
	}))
	t.Cleanup(receiver.Close)
	s := harness.NewCompany(t, 0)
	public, private := s.AddPublic("lib"), s.AddPrivate("team/secret")
	p := s.Start(s.KeyFlag(), s.PrivateFlag(), "--refusals-to="+receiver.URL, "--path-prefix=/go")
	s.WaitSigned(p, 0)
	operator := func(args ...string) string { return s.MustRun(append(args, "--data-dir", s.Data)...) }
	login := func(name, right string) []string {
		return []string{"--server", p.URL, "--token-file", s.Write(name+".token", s.AddReadToken(name, right))}
	}
	dev, stranger := login("dev", harness.CompanyHost+"/team"), login("stranger", harness.CompanyHost+"/other")
	operator("policy", "apply", s.Write("policy.yaml", "rules:\n- {deny: '*', reason: "+strings.Repeat("long ", 190)+"}\n"))

	laptop := s.Laptop(p.URL+"/go", []module.Version{public})
	if err := laptop.Download(); err == nil || !strings.Contains(err.Error(), p.URL+"/go/refused/"+public.String()+"\n") ||
		strings.Contains(err.Error(), "Truncated") {
		t.Errorf("the go command does not print the whole refusal with its link: %v", err)
	}
	request := func(m module.Version) []string {
		return []string{"waiver", "request", m.String(), "--json", "--reason", "for " + private.Path}
	}
	if out, code := s.Site.RunWithExitCode(append(request(private), stranger...)...); code != 1 || !strings.Contains(out, "permission") {
		t.Errorf("a request without the right to the module: exit code %d: %s", code, out)
	}
	var first, second api.Waiver
	for m, w := range map[module.Version]*api.Waiver{public: &first, private: &second} {
		if err := json.Unmarshal([]byte(s.MustRun(append(request(m), dev...)...)), w); err != nil {
			t.Fatal(err)
		}
	}
	operator("waiver", "approve", first.ID, "--until", "14d")
	operator("waiver", "decline", second.ID, "--reason", "not "+private.Path)
	if err := laptop.Download(); err != nil {
		t.Error(err)
	}
	list := s.MustRun(append([]string{"waiver", "list"}, dev...)...)
	if !harness.HasLine(list, first.ID, "approved until") || !harness.HasLine(list, second.ID, "declined") {
		t.Errorf("waiver list:\n%s", list)
	}
	if text := operator("policy", "show"); !harness.HasLine(text, public.Path, "token dev", first.ID) {
		t.Errorf("policy show:\n%s", text)
	}
	if text := operator("policy", "history"); !regexp.MustCompile(`^VERSION.*\n2 .*\n1 .*\n$`).MatchString(text) {
		t.Errorf("policy history:\n%s", text)
	}
	var all string
	for range 4 {
		select {
		case e := <-events:
			all += e + "\n"
		case <-time.After(time.Minute):
		}
	}
	if strings.Contains(all, "secret") || strings.Count(all, `"waiver requested"`) != 2 ||
		!harness.HasLine(all, "waiver approved", public.Path) || !harness.HasLine(all, "waiver declined", "(private)") {
		t.Errorf("the receiver got:\n%s", all)
	}
	s.MustStop(p)
	s.WantCleanFsck()
}

func TestPipelineOfTheManualKeepsWaivers(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	lib, banned := s.AddPublic("lib"), s.AddPublic("banned")
	p := s.Start()
	operator := func(args ...string) string { return s.MustRun(append(args, "--data-dir", s.Data)...) }
	s.Write("admin.token", operator("token", "add", "pipeline", "--admin"))

	script := strings.ReplaceAll(runbook(t, "policy.md")[0], "https://goproxy.example.com", p.URL)
	pipeline := func(rules string) string {
		s.Write("policy.yaml", "rules:\n"+rules)
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script+"\necho exit code $?")
		cmd.Dir = s.Dir
		cmd.Env = append(s.Env(), "PATH="+filepath.Dir(s.Bin)+string(os.PathListSeparator)+os.Getenv("PATH"))
		out, _ := cmd.CombinedOutput() // the output has the exit code
		return string(out)
	}

	rules := "- deny: " + lib.Path + "\n"
	s.WantContains(pipeline(rules), "policy 1 is in force", "exit code 0")

	var request api.Waiver
	if err := json.Unmarshal([]byte(operator("waiver", "request", lib.String(), "--reason=a fix", "--json")), &request); err != nil {
		t.Fatal(err)
	}
	operator("waiver", "approve", request.ID, "--until", "14d")
	s.WantStatus(p, zipAt(lib), http.StatusOK)
	s.WantStatus(p, zipAt(banned), http.StatusOK)

	s.Subtest("the second run changes nothing", func(*testing.T) {
		s.WantContains(pipeline(rules), "policy 2 is unchanged", "exit code 0")
	})

	s.Subtest("without the flag, the apply fails", func(*testing.T) {
		out, code := s.Site.RunWithExitCode("policy", "apply", filepath.Join(s.Dir, "policy.yaml"), "--data-dir", s.Data)
		s.WantContains(fmt.Sprint(out, "exit code ", code), lib.String(), "--keep-waivers", "--replaces 2", "exit code 1")
	})

	rules += "- deny: " + banned.Path + "\n"
	s.Subtest("a new refusal stops the pipeline once", func(*testing.T) {
		s.WantContains(pipeline(rules), "are new:\n  "+banned.String()+"\nexit code 1")
		operator("policy", "apply", filepath.Join(s.Dir, "policy.yaml"), "--keep-waivers")
		rules += "- deny: example.com/unused\n"
		s.WantContains(pipeline(rules), "policy 4 is in force", "exit code 0")
	})

	s.WantStatus(p, zipAt(lib), http.StatusOK)
	s.WantStatus(p, zipAt(banned), http.StatusForbidden)

	s.Subtest("a denial by hand stays until the file has it and drops it", func(t *testing.T) {
		evil := s.AddPublic("evil")
		reason := "steals credentials, see https://wiki.example.com/12"
		versions := strings.Repeat("v9.9.9 || ", 40) + evil.Version // the error is then too long for the go command
		denial := fmt.Sprintf("- {deny: %s, versions: %q, reason: %q}\n", evil.Path, versions, reason)
		s.Write("night.yaml", "rules:\n"+rules+denial)
		operator("policy", "apply", filepath.Join(s.Dir, "night.yaml"), "--keep-waivers")

		out := pipeline(rules)
		s.WantContains(out, "nothing has changed", "--replaces 5", "exit code 1")
		s.WantResponse(p, zipAt(evil), http.StatusForbidden, "steals credentials")

		advice := regexp.MustCompile(`(?m)^ *add: (.*)$`).FindStringSubmatch(out)
		if advice == nil {
			t.Fatalf("got no line to add in:\n%s", out)
		}
		s.WantContains(pipeline(rules+advice[1]), "exit code 0")
		s.WantResponse(p, zipAt(evil), http.StatusForbidden, reason)

		s.WantContains(pipeline(rules), "exit code 0")
		s.WantStatus(p, zipAt(evil), http.StatusOK)
	})

	s.Subtest("a waiver of the file stays withdrawn", func(*testing.T) {
		waived := rules + "waivers: [{module: " + banned.Path + ", owner: a, reason: b, until: 2999-01-01}]\n"
		s.WantContains(pipeline(waived), "policy 8 is in force")
		s.Write("night.yaml", "rules:\n"+rules)
		operator("policy", "apply", filepath.Join(s.Dir, "night.yaml"), "--keep-waivers", "--replaces", "8")

		s.WantContains(pipeline(waived), "delete "+banned.Path+" from the entry in line 5", "exit code 1")
		s.WantStatus(p, zipAt(banned), http.StatusForbidden)
	})
}
