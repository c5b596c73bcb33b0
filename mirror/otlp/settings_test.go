package otlp

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestParseEndpoint(t *testing.T) {
	for text, want := range map[string]string{
		"http://collector:4318":            "http://collector:4318/v1/traces",
		"https://example.com/otlp/":        "https://example.com/otlp/v1/traces",
		"http://[::1]:4318/v1/traces/":     "http://[::1]:4318/v1/traces",
		"collector:4318":                   "",
		"grpc://collector:4317":            "",
		"http://:4318":                     "",
		"http://collector:43180000":        "",
		"https://user:secret@example.com":  "",
		"https://user:secret/@example.com": "",
	} {
		got, err := ParseEndpoint(text, false)
		if got != want || (err == nil) != (want != "") || strings.Contains(fmt.Sprint(err), "secret") {
			t.Errorf("ParseEndpoint(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestReadHeader(t *testing.T) {
	const both = "map[Authorization:[Basic a:b] X-Org:[7]]"
	for text, want := range map[string]string{
		"Authorization: Basic a:b\nX-Org: 7\n":                          both,
		"\ufeff# keys\r\n\r\n authorization :Basic a:b \r\nx-org:\t7\r": both,
		"secret":                            "line 1 is no header",
		"A: b\napi-key=secret":              "line 2 is no header",
		"Authorization:":                    "line 1 is no header",
		"Authorization: \u201csecret\u201d": "line 1 is no header",
		"# secret\n":                        "has no header",
	} {
		file := filepath.Join(t.TempDir(), "headers")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(ReadHeader(file)); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
