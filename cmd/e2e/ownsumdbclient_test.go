//go:build long

package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"
	xsumdb "golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb/sumdbtest"
)

// companyClient sends each request of x/mod's client to a random node. It keeps the newest head,
// and caches nothing else.
type companyClient struct {
	sumdbtest.Client
	s     *harness.Company
	nodes []*harness.Process

	mu       sync.Mutex // guards the rest
	route    *rand.Rand
	requests int
}

func newCompanyClient(s *harness.Company, nodes []*harness.Process, seed uint64) *companyClient {
	c := &companyClient{s: s, nodes: nodes, route: rand.New(rand.NewPCG(seed, 1))}
	c.Client = sumdbtest.Client{T: s.T, Key: s.Key.Verifier, Get: c.get}
	return c
}

func (c *companyClient) get(path string) ([]byte, error) {
	c.mu.Lock()
	p := c.nodes[c.route.IntN(len(c.nodes))]
	c.requests++
	c.mu.Unlock()
	resp, body, err := harness.CompanyGet(c.s.T.Context(), p, harness.CompanyDB+path)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	if err != nil { // reported here, because the client would try the full tile instead
		c.s.T.Errorf("GET %s: %v", path, err)
	}
	return body, err
}

// verify looks m up like a new go command, and compares both lines with the source's.
func (c *companyClient) verify(m module.Version) error {
	lines, err := c.Lookup(m)
	if err != nil {
		return err
	}
	if got, want := strings.Join(lines, "\n")+"\n", c.s.Record(m); got != want {
		return fmt.Errorf("record of %s is %q, want %q", m, got, want)
	}
	return nil
}

// x/mod's client accepts 10,000 answers of random nodes while the log grows beyond one tile. x/mod's server gives the same bytes for that log.
func TestOwnSumDBWithRandomRequests(t *testing.T) {
	t.Parallel()
	const clients, requestsEach, versions = 16, 625, 330
	s := harness.NewCompany(t, 3)
	var all []module.Version
	for i := range versions {
		add := s.AddPublic
		if i%8 == 0 {
			add = s.AddPrivate
		}
		all = append(all, add(fmt.Sprint("Random", i)))
	}
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag())
	s.StartNodes()
	s.WaitVoters(3)
	s.WaitSigned(s.Nodes[0].Process, 0)
	token := strings.TrimSpace(s.MustRun(s.ArgsFor(s.Nodes[0], "token", "add", "auditor", "--read", "*")...))
	var nodes []*harness.Process
	for _, n := range s.Nodes {
		p := harness.CompanyLogin(n.Process, token)
		p.Client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 4 * clients}}
		s.WaitStatus(p, companyLookup(all[0]), http.StatusOK)
		nodes = append(nodes, p)
	}
	var g errgroup.Group
	for seed := range uint64(clients) {
		g.Go(func() (err error) {
			c := newCompanyClient(s, nodes, seed)
			for r := rand.New(rand.NewPCG(seed, 2)); c.requests < requestsEach && err == nil; {
				released := min(versions, 1+c.requests) // so that clients race for the same new versions
				err = c.verify(all[r.IntN(released)])
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		s.WantStatus(nodes[0], companyLookup(m), http.StatusOK)
	}
	for _, p := range nodes {
		s.WaitSigned(p, versions) // each version once
	}
	wantBytesOfReference(s, nodes, all)
}

// wantBytesOfReference gives x/mod's server the key and the versions in the order of the log, and compares its answers with those of the nodes.
func wantBytesOfReference(s *harness.Company, nodes []*harness.Process, all []module.Version) {
	s.T.Helper()
	log := make([]module.Version, len(all))
	for _, m := range all {
		id, _, _, err := tlog.ParseRecord([]byte(s.WantStatus(nodes[0], companyLookup(m), http.StatusOK)))
		if err != nil {
			s.T.Fatal(err)
		}
		log[id] = m
	}
	secret := regexp.MustCompile(`PRIVATE\+KEY\+\S+`).FindString(harness.ReadFile(s.T, s.Key.File))
	reference := xsumdb.NewTestServer(secret, func(path, version string) ([]byte, error) {
		m := module.Version{Path: path, Version: version}
		text := []byte(s.Record(m))
		if zip, mod := s.Upstream.Sums(m); zip != "" { // a third line names the public record and the tree of its proof
			text = fmt.Appendf(text, "%s %s/modmirror.source %s:%d:%d\n",
				path, version, harness.DatabaseName, s.DB.Add(m, zip, mod), s.DB.Size())
		}
		return text, nil
	})
	for _, m := range log {
		if _, err := reference.Lookup(s.T.Context(), m); err != nil {
			s.T.Fatal(err)
		}
	}
	paths := []string{companyLookup(all[0]), companyLookup(all[1]), harness.CompanyDB + "/latest", harness.CompanyDB + "/tile/8/1/000.p/1"}
	for _, tile := range []string{"000", "000.p/1", "000.p/255", "001.p/1", fmt.Sprint("001.p/", len(log)-256)} {
		paths = append(paths, harness.CompanyDB+"/tile/8/0/"+tile, harness.CompanyDB+"/tile/8/data/"+tile)
	}
	for _, path := range paths {
		want := httptest.NewRecorder()
		http.StripPrefix(harness.CompanyDB, xsumdb.NewServer(reference)).ServeHTTP(want, httptest.NewRequest(http.MethodGet, path, nil))
		for _, p := range nodes {
			if got := s.WantStatus(p, path, http.StatusOK); got != want.Body.String() {
				s.T.Fatalf("GET %s = %.300q, want %.300q", path, got, want.Body)
			}
		}
	}
}
