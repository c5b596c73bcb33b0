package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
)

func TestConfigCheckStartsIsolatedNode(t *testing.T) {
	if testing.Short() {
		t.Skip("opens a node for each case")
	}

	source := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the check requests %s, want no request", r.URL)
	}))
	defer source.Close()

	dataDir := filepath.Join(t.TempDir(), "data")
	var out strings.Builder
	if code := Run(config.Build{}, []string{"cluster", "token", "--new"}, &out, io.Discard); code != 0 {
		t.Fatalf("cluster token --new exits with %d", code)
	}
	token := configFileWith(t, out.String())
	expand := strings.NewReplacer("URL", source.URL, "TOKEN", token).Replace

	const (
		sources = "upstream: URL, sumdb: 'sum.golang.org URL', vulndb: URL, "
		member  = "cluster-token-file: TOKEN, join: ['127.0.0.1:1'], "
		bucket  = "bucket: 's3://acme/prod', bucket-endpoint: URL, bucket-access-key-file: TOKEN, "
	)
	for settings, code := range map[string]int{
		member + "bootstrap-expect: 3": 0,
		member + "role: replica":       0,
		"access-log: TOKEN.log":        0,
		"follow: URL":                  0,
		bucket + "bucket-secret-key-file: TOKEN, cache-size: 10GB": 0,

		bucket + "bucket-secret-key-file: /absent":  2,
		"cluster-token-file: /absent":               2,
		"listen-cert: /absent, listen-key: /absent": 2,
		"webhook-secret-file: /absent":              2,
		"access-log: /absent/log":                   2,

		"private: [{match: example.test, upstream: URL, token-file: /absent}]": 2,
	} {
		want := "/absent"
		if code == 0 {
			want = "the settings are valid"
		}
		file := configFileWith(t, expand("{"+sources+settings+"}"))
		wantOutput(t, []string{"config", "check", file, "--changed", "--test-start", "--data-dir", dataDir}, code, want)
	}

	if _, err := os.Stat(dataDir); err == nil {
		t.Error("the check has created the node's data directory")
	}
	if _, err := os.Stat(token + ".log"); err == nil {
		t.Error("the check has created the access log, which the node's user may be unable to open")
	}
}

func TestConfigCheckOfAnotherMachineChecksPrivateProxies(t *testing.T) {
	for _, tt := range []struct {
		settings string
		code     int
		want     string
	}{
		{"private: [{match: a.test, upstream: 'htps://x.test'}]", 2, "must be an https://"},
		{"private: [{match: a.test, upstream: 'http://x.test', token-file: /absent}]", 2, "unencrypted"},
		{"private: [{match: a.test/*, git: 'https://x.test/{path}', old-proxy: 'htps://x.test'}]", 2, "old-proxy"},

		{"private: [{match: a.test, upstream: 'https://x.test', token-file: /absent}]", 0, "are valid"},
		{"private: [{match: a.test, upstream: 'file:///absent'}]", 0, "are valid"},
		{"private: [{match: a.test, upstream: 'htps://x.test'}]\noffline: true", 0, "are valid"},
	} {
		file := configFileWith(t, tt.settings+"\nupstream: https://up.test\n")
		wantOutput(t, []string{"config", "check", file}, tt.code, tt.want)
	}
}

func TestFailedCheckEndsWithAdviceOfChart(t *testing.T) {
	t.Setenv("ADVICE_ON_FAILURE", "set skipUpgradeChecks")
	file := configFileWith(t, "max-sise: 50GB")
	wantOutput(t, []string{"config", "check", file}, 2, `max-size.*\nset skipUpgradeChecks\n\z`)
}
