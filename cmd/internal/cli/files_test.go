package cli

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/textfile"
)

// fromPowerShell returns ASCII text as "> FILE" writes it on Windows.
func fromPowerShell(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text+"\r\n", ""), "\x00") + "\x00"
}

func TestPolicyIsCheckedWithoutMirror(t *testing.T) {
	for name, c := range map[string]struct {
		text string
		code int
		want string
	}{
		"valid":     {"rules: [{deny: example.com/a}]", 0, "the policy is valid"},
		"UTF-16":    {fromPowerShell("rules: []"), 0, "the policy is valid"},
		"misspelt":  {"rules:\n  - denny: example.com/a", 2, "line 2"},
		"too large": {strings.Repeat("#", textfile.MaxSize+1), 2, "larger than 256 KiB"},
	} {
		t.Run(name, func(t *testing.T) {
			wantOutput(t, []string{"policy", "check", configFileWith(t, c.text)}, c.code, c.want)
		})
	}
}

func TestFilesOfInitAreCheckedWithoutMirror(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "setup")
	wantOutput(t, []string{"init", dir, "--name", "goproxy.example.com", "--nodes", "a.example.com",
		"--upstream", "http://localhost:9000", "--advisories", "off"}, 0)
	check := []string{"config", "check", dir}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	wantOutput(t, check, 0, `^the settings are valid\n\nSETTING `)
	wantOutput(t, []string{"config", "check", "--config", filepath.Join(dir, "modmirror.yaml")}, 0, "for modmirror install")

	token := filepath.Join(dir, config.TokenName)
	must(os.WriteFile(token, []byte("nonsense"), 0o600))
	wantOutput(t, check, 2, "malformed cluster token")

	must(os.Remove(token))
	wantOutput(t, check, 0, "only the settings and the policy are checked")

	must(os.WriteFile(filepath.Join(dir, "policy.yaml"), []byte("ruls: []"), 0o600))
	wantOutput(t, check, 2, "policy.yaml: line 1")
}

func TestTokenFileFromWindowsListsAllPages(t *testing.T) {
	pages := map[string]string{
		"":                     `{"modules":[{"module":"example.com/a","versions":2,"bytes":1}],"next":"example.com/a@v1.0.0"}`,
		"example.com/a@v1.0.0": `{"modules":[{"module":"example.com/b","versions":1,"bytes":5}]}`,
	}
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got, want := r.Header.Get("Authorization"), "Bearer s3cret"; got != want {
			t.Errorf("got the header %q, want %q", got, want)
		}
		_, _ = io.WriteString(w, pages[r.FormValue("after")])
	}))
	defer mirror.Close()

	for _, text := range []string{"\ufeffs3cret\r\n", fromPowerShell("s3cret")} {
		wantOutput(t, []string{"list", "--sort", "size", "--server", mirror.URL, "--token-file", configFileWith(t, text)},
			0, `^example.com/b .*\nexample.com/a .*\n2 modules, 3 versions \(0 with a zip\), 6 B$`)
	}
}

func TestInterruptedBackupSaysWhetherItResumes(t *testing.T) {
	for to, want := range map[string]bool{"dir": true, "s3://b/p": true, "b.tar": false, "b.tar.age": false, "-": false} {
		if err := interruptedBackup(context.Canceled, to); strings.Contains(err.Error(), "resume") != want {
			t.Errorf("%s: got %q, want it to offer resuming: %v", to, err, want)
		}
	}
}

func TestListExplainsA404(t *testing.T) {
	mirror := httptest.NewServer(http.NotFoundHandler())
	defer mirror.Close()

	wantOutput(t, []string{"list", "--server", mirror.URL, "--token-file", configFileWith(t, "t")}, 1, "URL is wrong")
}
