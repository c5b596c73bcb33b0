//go:build long

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
)

// The internal port refuses a member's malformed requests with the right error class. The node
// sends nothing to the upstream, and keeps running.
func TestInternalPort(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 1)
	s.AddTestModules()
	n := s.Nodes[0]
	n.Extra = []string{"--private", "example.com/secret"}
	s.LaunchWith(n, ownArgs(s, n, append(n.Extra, "--cluster-token-file", s.Token), "")...)
	if err := n.WaitReady(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := &client.Client{Peer: n.Peer, TokenFile: s.Token}
	type question struct {
		Module, Version, Query string
		Kind, Op               uint8
	}
	ask := func(q question) string {
		b, err := json.Marshal(q)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	digest := strings.Repeat("0", 64)
	for _, test := range []struct {
		method, path, body string
		want               error // nil: any error
	}{
		{"POST", "/v1/ask", strings.Repeat("x", 65<<10), artifact.ErrMalformed},
		{"POST", "/v1/resolve", strings.Repeat("[", 65<<10), artifact.ErrMalformed},
		{"POST", "/v1/members", strings.Repeat("x", 5<<10), artifact.ErrMalformed},
		{"POST", "/v1/hold/0", strings.Repeat("x", 112<<10+1), artifact.ErrMalformed},
		{"POST", "/v1/hold/8", "rubbish", artifact.ErrMalformed},
		{"POST", "/v1/hold/-1", "rubbish", artifact.ErrMalformed},
		{"POST", "/v1/propose", strings.Repeat("x", 1<<20+1), artifact.ErrMalformed},
		{"POST", "/v1/ask", "{", artifact.ErrMalformed},
		{"POST", "/v1/resolve", "null", artifact.ErrBadRequest},
		{"POST", "/v1/members", `{"verb":"crown","id":"x"}`, artifact.ErrMalformed},
		{"POST", "/v1/members", `{"verb":"remove","id":"x"}`, fs.ErrNotExist},
		{"POST", "/v1/hold/0", "rubbish", artifact.ErrMalformed},
		{"POST", "/v1/publish", "rubbish", artifact.ErrMalformed},
		{"POST", "/v1/propose", "rubbish", artifact.ErrMalformed},
		{"POST", "/v1/resolve", ask(question{Module: "../../etc/passwd", Version: "v1.0.0", Kind: uint8(artifact.Zip)}), artifact.ErrBadRequest},
		{"POST", "/v1/resolve", ask(question{Module: "example.com/hello", Version: "../v1.0.0", Kind: uint8(artifact.Zip)}), artifact.ErrBadRequest},
		{"POST", "/v1/resolve", ask(question{Module: "example.com/hello", Version: "master", Kind: uint8(artifact.Zip)}), artifact.ErrBadRequest},
		{"POST", "/v1/resolve", ask(question{Module: "example.com/hello", Version: "v1.0.0", Kind: 77}), artifact.ErrBadRequest},
		{"POST", "/v1/ask", ask(question{Module: "example.com/hello", Op: 77}), artifact.ErrBadRequest},
		{"POST", "/v1/ask", ask(question{Module: "example.com/hello", Op: uint8(artifact.OpQuery), Query: "../x"}), artifact.ErrBadRequest},
		{"POST", "/v1/resolve", ask(question{Module: "example.com/secret/x", Version: "v1.0.0", Kind: uint8(artifact.Zip)}), nil},
		{"POST", "/v1/ask", ask(question{Module: "example.com/secret/x", Op: uint8(artifact.OpList)}), nil},
		{"GET", "/v1/blob/" + digest + "?size=-1", "", artifact.ErrMalformed},
		{"GET", "/v1/blob/" + digest + "?size=999999999999", "", artifact.ErrMalformed},
		{"GET", "/v1/blob/" + digest, "", artifact.ErrMalformed},
		{"GET", "/v1/blob/" + strings.ToUpper("ab") + digest[2:] + "?size=1", "", nil},
		{"GET", "/v1/blob/..%2f..%2fnode.json?size=1", "", artifact.ErrMalformed},
		{"GET", "/v1/blob/" + digest + "?size=1", "", fs.ErrNotExist},
		{"GET", "/sumdb/" + harness.DatabaseName + "/../../node.json", "", nil},
		{"GET", "/sumdb/" + harness.DatabaseName + "/lookup/example.com/secret/x@v1.0.0", "", nil},
		{"GET", "/v1/nothing", "", nil},
		{"DELETE", "/v1/status", "", nil},
	} {
		answer, err := c.Call(ctx, test.method, test.path, []byte(test.body))
		if err == nil || test.want != nil && !errors.Is(err, test.want) {
			t.Errorf("%s %s %.80s: %.100q, %v; want %v", test.method, test.path, test.body, answer, err, test.want)
		}
	}
	if _, err := c.Call(ctx, "PUT", "/v1/blob/"+digest+"?size=1", []byte("x")); err == nil || !strings.Contains(err.Error(), "over HTTP/1.1") {
		t.Errorf("a blob over h2: %v", err)
	}
	if asked := s.UpstreamRequests("@v"); asked != 0 {
		t.Errorf("the upstream was asked %d times: %v", asked, s.Upstream.Requests())
	}
	if _, err := s.Download(n.URL, harness.App); err != nil {
		t.Errorf("after all that: %v", err)
	}
}

// ownArgs returns the command line of a node that authenticates with the flags in trust.
func ownArgs(s *harness.Cluster, n *harness.Node, trust []string, join string) []string {
	args := []string{"--data-dir", n.Dir, "--node-id", n.Name, "--peer-listen", n.Peer, "--drain-delay", "0s", "--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key()}
	if join != "" {
		args = append(args, "--join", join)
	}
	return append(args, trust...)
}
