package account

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/web/layout"
)

// The lines replace the mirror's entry, keep all others, and change nothing the second time.
func TestShellLinesTwice(t *testing.T) {
	t.Parallel()
	const entry = "machine go.example.com:8443 login token password mmt_NEW\n"
	const others = "# mine\nmachine go.example.com login a password b\nmachine git.example.com\n  login c\n  password d\ndefault login e password f\n"
	const password = "machine go.example.com:8443\n login me\n password mine\n"
	setup := api.Setup{GOSUMDB: "sum.example.com/it's+1234+Ab/c"}
	lines := shSetup(setup, layout.Address{Scheme: "https", Host: "go.example.com:8443", Root: "/go"}, "mmt_NEW")
	for before, want := range map[string]string{
		password + others + password: entry + password + others + password,
		"":                           entry + "\n",
		"machine go.example.com:8443\n login x\n password mmt_OLD\n" + others + "machine go.example.com:8443 login x password mmt_OLD": entry + others,
	} {
		home := t.TempDir()
		netrc := filepath.Join(home, ".netrc")
		if before != "" {
			if err := os.WriteFile(netrc, []byte(before), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		for range 2 {
			cmd := exec.CommandContext(t.Context(), "sh", "-euc", `go() { printf '%s|' "$@"; }`+"\n"+lines)
			cmd.Env = []string{"HOME=" + home, "PATH=" + os.Getenv("PATH")}
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.HasPrefix(string(out), "env|-w|GOPROXY=https://go.example.com:8443/go|GOSUMDB="+setup.GOSUMDB+"|") {
				t.Fatalf("%v: %s", err, out)
			}
			got, _ := os.ReadFile(netrc)
			if info, err := os.Stat(netrc); err != nil || info.Mode().Perm() != 0o600 || string(got) != want {
				t.Fatalf("the netrc file is %q (%v, %v), want %q with mode 0600", got, info, err, want)
			}
		}
	}
}

// The lines keep patterns that may protect names outside the mirror, with the real go command.
func TestShellLinesKeepPatterns(t *testing.T) {
	t.Parallel()
	const proxy = "GOPROXY=https://go.example.com"
	own, public := api.Setup{GOSUMDB: "key", Private: []string{"corp.test"}}, api.Setup{Private: []string{"corp.test", "*.corp.test"}}
	for _, tt := range []struct {
		setup        api.Setup
		before, want string
	}{
		{own, "GONOSUMDB=b.test GOPRIVATE=a.test", "GONOSUMDB=b.test GOPRIVATE=a.test " + proxy + " GOSUMDB=key"},
		{public, "GOPRIVATE=a.test", "GOPRIVATE=a.test " + proxy},
		{public, "GONOSUMDB=b.test", "GONOSUMDB=b.test " + proxy},
		{public, "", "GONOSUMDB=corp.test,*.corp.test " + proxy},
	} {
		home := t.TempDir()
		file := filepath.Join(home, "env")
		if err := os.WriteFile(file, []byte(strings.ReplaceAll(tt.before, " ", "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		for run := range 2 {
			cmd := exec.CommandContext(t.Context(), "sh", "-euc", shSetup(tt.setup, layout.Address{Scheme: "https", Host: "go.example.com"}, "NEW"))
			cmd.Env = []string{"HOME=" + home, "PATH=" + os.Getenv("PATH"), "GOENV=" + file, "GOTOOLCHAIN=local",
				"GO_TELEMETRY_CHILD=2"} // the telemetry process would write files after the test
			cmd.Dir = home
			out, err := cmd.CombinedOutput()
			text, _ := os.ReadFile(file)
			if got := strings.Join(slices.Sorted(strings.FieldsSeq(string(text))), " "); err != nil || got != tt.want {
				t.Errorf("run %d after %q: %q, want %q: %v %s", run, tt.before, got, tt.want, err, out)
			}
		}
	}
}
