package cli

import (
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Lines of several nodes are not mixed, however they arrive.
func TestPrefixedLines(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	out := log.New(&b, "", 0)
	p, q := &prefixWriter{lines: out, prefix: "p | "}, &prefixWriter{lines: out, prefix: "q | "}
	for _, part := range []struct {
		w    *prefixWriter
		text string
	}{{p, "one "}, {q, "a\nb\n"}, {p, "line\n\nrest"}} {
		if n, err := part.w.Write([]byte(part.text)); n != len(part.text) || err != nil {
			t.Fatalf("Write(%q) = %d, %v", part.text, n, err)
		}
	}
	p.flush()
	q.flush()
	if want := "q | a\nq | b\np | one line\np | \np | rest\n"; b.String() != want {
		t.Errorf("wrote %q, want %q", b.String(), want)
	}
}

func TestIntroductionNamesGOSUMDB(t *testing.T) {
	for _, key := range []string{"", "sum.example.com+01234567+AB/c"} {
		var b strings.Builder
		(&localCluster{GOSUMDB: key, out: log.New(&b, "", 0)}).printUsage([]int{1}, 0)
		if got := strings.Contains(b.String(), "export GOSUMDB="+key); got != (key != "") {
			t.Errorf("with the key %q:\n%s", key, &b)
		}
	}
}

// cluster local uses HTTPS if the settings of its nodes have a certificate.
func TestSpeaksTLS(t *testing.T) {
	file := filepath.Join(t.TempDir(), "modmirror.yaml")
	if err := os.WriteFile(file, []byte("listen-cert: a.pem\nlisten-key: a.key\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		want bool
	}{
		{nil, false},
		{[]string{"--offline", "--listen-cert", "a.pem", "--listen-key=a.key"}, true},
		{[]string{"--config", file}, true},
		{[]string{"--no-such-flag"}, false},
	} {
		if got := settingsOfNodes(c.args).ListenCert != ""; got != c.want {
			t.Errorf("TLS with %q = %v, want %v", c.args, got, c.want)
		}
	}
}
