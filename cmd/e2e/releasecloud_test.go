//go:build slow && releases

package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Older nodes could not sign for a database that is bound to a gs:// address.
func TestNewCloudWaitsForNodesOfRelease(t *testing.T) {
	t.Parallel()
	emptyBucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost: // passes the test of conditional writes
			w.WriteHeader(http.StatusPreconditionFailed)
		case strings.HasSuffix(r.URL.Path, "/o"):
			_, _ = w.Write([]byte(`{"kind": "storage#objects"}`))
		default:
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(emptyBucket.Close)

	s, old := harness.NewCompany(t, 3), harness.Release(t, harness.SeventhRelease).Bin
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag())
	s.Nodes[0].Bin, s.Nodes[1].Bin = old, old
	upgraded := s.Nodes[2]
	upgraded.Extra = []string{"--bucket", "gs://acme/prod", "--bucket-endpoint", emptyBucket.URL, "--own-sumdb-bucket"}
	s.StartNodes()

	var status string
	s.WaitFor("problem that names the older nodes", func() bool {
		status, _ = s.Site.RunWithExitCode(s.ArgsFor(upgraded, "status")...)
		return strings.Contains(status, "an older node knows only s3://")
	}, func() string { return status })

	for _, n := range s.Nodes {
		m := s.AddPrivate("open/" + n.Name)
		s.WaitStatus(n.Process, harness.CompanyDB+"/lookup/"+m.String(), http.StatusOK)
	}
}
