//go:build long

package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness/witnesstest"
)

// keyByCommand runs modmirror sumdb key, which must print only the GOSUMDB value on standard output.
func keyByCommand(t *testing.T, name string, flags ...string) *own.Key {
	t.Helper()
	file := filepath.Join(t.TempDir(), "sumdb.key")
	var out, steps strings.Builder
	code := cli.Run(config.Build{}, append([]string{"sumdb", "key", name, file}, flags...), &out, &steps)
	key, err := own.ReadKey(file)
	if code != 0 || err != nil || out.String() != key.Verifier+"\n" || strings.Contains(steps.String(), "PRIVATE+") {
		t.Fatalf("sumdb key: exit code %d, %v\n%s%s", code, err, &out, &steps)
	}
	return key
}

// waitHTMLContains waits until a browser gets text at a path, and returns the body.
func waitHTMLContains(t *testing.T, p *harness.Process, path, text string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", "text/html")

	get := func() string {
		resp, err := p.HTTP().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(b), "&#43;", "+")
	}
	return poll.WaitValue(t, text+" in "+path, get, func(body string) bool { return strings.Contains(body, text) })
}

func TestSumDBKeyCommand(t *testing.T) {
	id := strings.Repeat("A", 26)
	key := keyByCommand(t, "sum.example.com", "--cluster", id)
	wantOutput(t, []string{"sumdb", "key", "sum2.example.com", key.File}, 1, "never overwritten")
	if now, err := own.ReadKey(key.File); err != nil || now.Verifier != key.Verifier || now.Cluster != id {
		t.Errorf("the file has another key or cluster: %v", err)
	}
	t.Chdir(t.TempDir())
	for args, want := range map[string]string{
		"sum.golang.org k":               "is the public checksum database",
		"https://sum.example.com k":      "is not a valid name",
		"sum.example.com -":              "never printed",
		"sum.example.com k --cluster=":   "is empty",
		"sum.example.com k --cluster=eu": "is not a cluster id",
	} {
		wantOutput(t, strings.Fields("sumdb key "+args), 2, want)
	}
	if left, err := os.ReadDir("."); err != nil || len(left) > 0 {
		t.Errorf("refused commands leave %v, %v", left, err)
	}
}

func TestConfigCheckOfOwnSumDB(t *testing.T) {
	a, b := witnesstest.New("a").Key()+" https://u:hunter2@a.example.org", witnesstest.New("b").Key()+" https://b.example.org"
	both := regexp.QuoteMeta(strings.Replace(a, "u:hunter2", "***", 1) + "," + b)
	check := func(yaml string, code int, want ...string) {
		t.Helper()
		if out := wantOutput(t, []string{"config", "check", "--offline", "--config", configFileWith(t, yaml)}, code, want...); strings.Contains(out, "hunter2") {
			t.Errorf("a secret is printed:\n%s", out)
		}
	}
	check("own-sumdb-key-file: [a.key, b.key]\nown-sumdb-witness:\n- "+a+"\n- "+b, 0, "a.key,b.key", both)
	check("own-sumdb-witness: https://u:hunter2@a.example.org", 2, "its key and its URL")
	check("own-sumdb-key-file: PRIVATE+KEY+a+1+hunter2", 2, "not its contents")
	t.Setenv("MODMIRROR_OWN_SUMDB_WITNESS", a+","+b)
	check("{}", 0, both)
}

// Commands, metrics and the page report the database's state from its first key through a restore
// to its second key.
func TestOperatingOwnSumDB(t *testing.T) {
	t.Parallel()
	s, q := harness.NewSite(t), regexp.QuoteMeta
	s.Data = privateDir(t, module.Version{Path: "corp.example.com/p", Version: "v1.0.0"})
	s.Add("example.com/stored@v1.0.0\n-- go.mod --\nmodule example.com/stored\n")
	s.Add("example.com/asked@v1.0.0\n-- go.mod --\nmodule example.com/asked\n")
	do := func(line string, code int, want ...string) string {
		t.Helper()
		return wantOutput(t, append(strings.Fields(line), "--data-dir", s.Data), code, want...)
	}
	first := keyByCommand(t, "one.example.com")
	p := s.Start("--own-sumdb-key-file", first.File, "--config", configFileWith(t, "private: [{match: corp.example.com, upstream: 'file://"+t.TempDir()+"'}]"))
	s.WantStatus(p, "/example.com/stored/@v/v1.0.0.zip", 200)
	s.WantStatus(p, "/sumdb/one.example.com/lookup/example.com/stored@v1.0.0", 200)
	s.WantStatus(p, "/sumdb/one.example.com/lookup/example.com/asked@v1.0.0", 200)

	do("status", 0, `^cluster +[A-Z2-7]{26}`, "one.example.com: active, 3 of 3 records signed.* 2 lookups", q("GOSUMDB="+first.Verifier), "modmirror login")
	do("status", 0, `^stored .*\nhit rate`) // no remark that private modules are left out
	waitHTMLContains(t, p, "/health", "<td>one.example.com")
	for _, page := range []string{s.WantStatus(p, "/", 200), waitHTMLContains(t, p, "/", "GOSUMDB=")} {
		if !strings.Contains(page, "GOSUMDB="+first.Verifier) || !strings.Contains(page, "Remove only the modules") || strings.Contains(page, "GONOSUMDB=") {
			t.Errorf("wrong set-up:\n%s", page)
		}
	}
	for _, series := range []string{"records 3", `signed_records{name="one.example.com"} 3`, `lookups_total{name="one.example.com"} 2`} {
		s.WantResponse(p, "/metrics", 200, "modmirror_own_sumdb_"+series)
	}
	const proven = "^PROVEN with the key one.example.com"
	const reference = `^  example.com/\w+ v1.0.0/modmirror.source ` + harness.DatabaseName + `:\d+:\d+$`
	do("prove example.com/stored@v1.0.0 --sumdb "+s.DB.Key(), 0, "^PROVEN with the key "+harness.DatabaseName, reference, "^checkpoint", "^SIGNED")
	do("prove example.com/stored@v1.0.0 --sumdb "+first.Verifier, 0, proven)
	do("prove example.com/asked@v1.0.0 --sumdb "+first.Verifier, 0, reference, proven)
	do("prove example.com/asked@v1.0.0 --sumdb "+s.DB.Key(), 1, "NOT PROVEN")
	s.WantStatus(p, "/prove/corp.example.com/p@v1.0.0", 401)
	do("sumdb retire one.example.com --yes", 1, "only active name")
	do("sumdb retire other.example.com --yes", 1, "never signed")
	s.MustStop(p)
	do("prove corp.example.com/p@v1.0.0 --sumdb "+first.Verifier, 0, proven)
	do("cluster recover --show --json", 0, `"name": "one.example.com"`)

	saved := filepath.Join(t.TempDir(), "backup")
	do("backup "+saved, 0)
	s.Data = filepath.Join(t.TempDir(), "restored")
	do("restore "+saved+" --sumdb "+s.DB.Key(), 0, "one.example.com ends", "every client must run go env -w GOSUMDB")
	second, w := keyByCommand(t, "two.example.com"), witnesstest.New("w.example.org")
	w.Trust(second.Verifier)
	server := httptest.NewServer(w)
	defer server.Close()
	p = s.Start("--own-sumdb-key-file", first.File+","+second.File, "--own-sumdb-witness", w.Key()+" "+server.URL)
	s.WantStatus(p, "/sumdb/two.example.com/latest", 200)
	change := "its clients must run: go env -w GOSUMDB=" + second.Verifier
	waitHTMLContains(t, p, "/health", change)
	waitHTMLContains(t, p, "/metrics", `signer_failing{name="one.example.com"} 1`)
	do("status", 0, "one.example.com: inherited", "one.example.com: it ended", q(change), q("witness "+w.Key()))
	do("prove example.com/asked@v1.0.0", 0, "cosigned by 1 of the 1 witnesses", "^SIGNED.*two.example.com")
	s.WantStatus(p, "/prove/corp.example.com/p@v1.0.0", 404) // the node has no private entry for this module
	do("sumdb retire one.example.com", 1, "nothing was changed")
	do("sumdb retire one.example.com --yes", 0, q(second.Verifier), "is retired;")
	do("sumdb retire one.example.com", 0, "retired already")

	marks, _ := filepath.Glob(second.File + ".*.head")
	if len(marks) != 1 || os.WriteFile(marks[0], []byte("x"), 0o600) != nil {
		t.Fatalf("cannot damage %q", marks)
	}
	s.Add("example.com/late@v1.0.0\n-- go.mod --\nmodule example.com/late\n")
	s.WantStatus(p, "/example.com/late/@v/v1.0.0.zip", 200)
	for path, text := range map[string]string{"/status": "is damaged", "/health": "two.example.com is not signed"} {
		if body := waitHTMLContains(t, p, path, text); strings.Contains(body, "sumdb.key") || strings.Contains(body, server.URL) {
			t.Errorf("%s names the key file or the address of a witness:\n%s", path, body)
		}
	}
	do("prove example.com/late@v1.0.0 --sumdb "+s.DB.Key(), 0, "^PROVEN", "has not signed this version")
	do("sumdb retire two.example.com --yes --force", 0, "No other name is active")
	waitHTMLContains(t, p, "/", "GOSUMDB stays as it is")
}
