//go:build long

package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// wantShortOutageErrors checks the errors for a module that is not stored, while the upstream is down.
func wantShortOutageErrors(s *harness.Company, p *harness.Process) {
	s.T.Helper()
	shape := regexp.MustCompile(`^[^\n;]+\ntry again later\nrequest id: \S+\n$`)
	for _, path := range []string{
		"/example.com/new/@v/list", "/example.com/new/@v/v1.0.0.zip",
		"/sumdb/" + harness.DatabaseName + "/lookup/example.com/new@v1.0.0",
	} {
		body := s.WantStatus(p, path, http.StatusServiceUnavailable)
		isRepeated := strings.Count(body, "the source") > 1 || strings.Count(body, "example.com/new") > 1
		if !shape.MatchString(body) || isRepeated || strings.Contains(body, "node ") {
			s.T.Errorf("%s: got %q, want one cause without a node, the advice and the request id", path, body)
		}
	}
}

func TestOutageErrorInAClusterNamesItsCauseOnce(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.Source = append(s.Source, "--retry-for=0s")
	s.StartNodes()
	s.Upstream.Close()

	for _, n := range s.Nodes {
		wantShortOutageErrors(s, n.Process)
	}

	var requests string
	s.WaitFor("the other node in the operator's list", func() bool {
		requests = s.MustRun("requests", "--json", "--peer", s.Nodes[0].Peer, "--cluster-token-file", s.Token)
		return strings.Contains(requests, "reported by node ")
	}, func() string { return requests })
}

func TestOutageErrorAtAnEdgeNamesItsCauseOnce(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, "*")
	o.MustStop(o.centre)
	o.startCentre("--retry-for=1ms")
	edge := o.startEdge("--retry-for=0s")
	o.Upstream.Close()

	wantShortOutageErrors(o.Company, edge)
}
