package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/sumdb/sumdbtest"
)

// A request for a private module causes no DNS query: not for the module's host, an upstream or a
// database. The script private.txtar checks the HTTP requests.
func TestPrivateIsNotResolved(t *testing.T) {
	var asked atomic.Int64
	resolver := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = resolver })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		asked.Add(1)
		return nil, errors.New("there are no name servers in this test")
	}}

	db := sumdbtest.New(harness.DatabaseName)
	n, err := Open(t.Context(), config.Node{
		DataDir: t.TempDir(), Listen: "localhost:0", Upstream: "https://proxy.example.com,https://other.example.com",
		SumDB: []string{db.Key()}, Private: privateOf("[corp.example.com/Secret, github.com/MyCo/*]"), ListTTL: time.Minute, NotFoundTTL: time.Second,
	}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	srv := httptest.NewServer(&n.port)
	defer srv.Close()

	const private = "corp.example.com/!secret/plans"
	before := asked.Load()
	const glob = "github.com/!my!co/plans/v2"
	for _, path := range []string{
		"/" + private + "/@v/list", "/" + private + "/@latest", "/" + private + "/@v/v1.0.0.info", "/" + private + "/@v/v1.0.0.mod",
		"/" + private + "/@v/v1.0.0.zip", "/" + private + "/@v/main.info", "/cached-only/" + private + "/@v/v1.0.0.zip",
		"/prove/" + private + "@v1.0.0", "/sumdb/" + harness.DatabaseName + "/lookup/" + private + "@v1.0.0",
		"/sumdb/" + harness.DatabaseName + "/lookup/" + private + "@v1.0.0/go.mod", "/cached-only/sumdb/" + harness.DatabaseName + "/lookup/" + private + "@v1.0.0",
		strings.ReplaceAll("/"+private+"/@v/list", "!", "%21"),
		"/" + glob + "/@v/v2.0.0.zip", "/sumdb/" + harness.DatabaseName + "/lookup/" + glob + "@v2.0.0",
		strings.ReplaceAll("/sumdb/"+harness.DatabaseName+"/lookup/"+glob+"@v2.0.0", "!", "%21"),
	} {
		code, body, err := harness.Fetch(srv.URL + path)
		if err != nil || code != http.StatusForbidden || !strings.Contains(string(body), "private") {
			t.Errorf("GET %s: %d %q, %v; want 403 that says private", path, code, body, err)
		}
	}
	if got := asked.Load() - before; got != 0 {
		t.Errorf("name servers were asked %d times about private modules", got)
	}
	// A public module shows that this test would notice a DNS query.
	if code, body, err := harness.Fetch(srv.URL + "/corp.example.com/public/@v/list"); err != nil || code != http.StatusServiceUnavailable {
		t.Errorf("GET of a public list: %d %q, %v; want 503", code, body, err)
	}
	if asked.Load() == before {
		t.Error("no name server was asked about what is not private")
	}
}

// privateOf returns the value of the setting "private" that a file has.
func privateOf(text string) (p config.Private) {
	var doc yaml.Node
	if err := errors.Join(yaml.Unmarshal([]byte(text), &doc), p.SetNode(doc.Content[0])); err != nil {
		panic(err)
	}
	return p
}

// serveConfig returns the valid settings of a command line of serve.
func serveConfig(t *testing.T, args []string) (c config.Node) {
	t.Helper()
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.Flags(fs)
	if err := errors.Join(fs.Parse(args), c.Validate()); err != nil {
		t.Fatalf("%q: %v", args, err)
	}
	return c
}
