package edge

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/rules"
)

const (
	edgeSecret = "mmt_00000000000000ed_EDGE"
	ciToken    = "mmt_00000000000000c1_CISECRET"
	devToken   = "mmt_p_DEVSECRET"
	jobJWT     = "eyJhbGciOiJFUzI1NiJ9.e30.c2ln"
)

// fakeCentre is a centre in simulated time. cmd/e2e tests the client against the real one.
type fakeCentre struct {
	mu       sync.Mutex
	key      string
	signer   note.Signer
	mark     Mark
	index    uint64
	rules    string
	issuers  Issuers
	modules  map[string]Briefing
	touched  []string          // for the next poll
	asked    []string          // the modules of all questions
	readers  map[string]Reader // by credential
	rows     map[string]int64  // totals by client
	bodies   []string          // of all requests
	changed  chan struct{}
	answerer func(*http.Request) (*http.Response, error) // nil: answer

	addresses int // how many it has received
}

func newSigner(t *testing.T) (note.Signer, string) {
	private, key, err := rules.NewKey()
	signer, malformed := note.NewSigner(private)
	if err := errors.Join(err, malformed); err != nil {
		t.Fatal(err)
	}
	return signer, key
}

func newCentre(t *testing.T) *fakeCentre {
	c := &fakeCentre{mark: Mark{"one", 5}, index: 50, rules: "first", rows: map[string]int64{}, changed: make(chan struct{})}
	c.signer, c.key = newSigner(t)
	c.readers = map[string]Reader{ciToken: {Name: "token ci", Read: []string{"corp.example"}},
		devToken: {Name: "person dev", Read: []string{"corp.example"}}, jobJWT: {Name: "job", Read: []string{"corp.example"}}}
	return c
}

func (c *fakeCentre) token() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return FormatToken(edgeSecret, c.key)
}

// change commits a change, and wakes the polls.
func (c *fakeCentre) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mark.Audit, c.index = c.mark.Audit+1, c.index+1
	f()
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *fakeCentre) answerWith(f func(*http.Request) (*http.Response, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answerer = f
}

// sawAny reports whether a request had one of the texts.
func (c *fakeCentre) sawAny(texts ...string) (saw bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, text := range texts {
		saw = saw || strings.Contains(strings.Join(c.bodies, "\n"), text)
	}
	return saw
}

func (c *fakeCentre) total(client string) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rows[client]
}

func down(*http.Request) (*http.Response, error) { return nil, errors.New("connection refused") }

func silent(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func status(code int, header ...string) func(*http.Request) (*http.Response, error) {
	return func(*http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		for _, h := range header {
			w.Header().Set(h, "1")
		}
		w.WriteHeader(code)
		return w.Result(), nil
	}
}

func bodyOf(r *http.Request) []byte {
	if r.GetBody == nil {
		return nil
	}
	body, _ := r.GetBody()
	b, _ := io.ReadAll(body)
	return b
}

func (c *fakeCentre) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	f := c.answerer
	c.bodies = append(c.bodies, r.Header.Get("Authorization")+string(bodyOf(r)))
	c.mu.Unlock()
	if f == nil {
		f = c.answer
	}
	return f(r)
}

func digestOf(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func (c *fakeCentre) answer(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/healthz" {
		return status(http.StatusOK)(r)
	}

	var q struct {
		Poll
		List      []Credential
		Rows      []ledger.Row
		Addresses []ledger.Address
		Have      map[string]string
	}
	_ = json.Unmarshal(bodyOf(r), &q)
	c.mu.Lock()
	defer c.mu.Unlock()
	if changed := c.changed; r.URL.Path == PollPath && q.Mark == c.mark && q.Rules == digestOf(c.rules) {
		c.mu.Unlock()
		select {
		case <-changed:
		case <-r.Context().Done():
		case <-time.After(time.Duration(q.Wait) * time.Second):
		}
		c.mu.Lock()
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	binding := Binding(sha256.Sum256([]byte(edgeSecret)), r.URL.Path, r.Header.Get(NonceHeader), bodyOf(r))
	sign := func(kind string, body []byte) []byte {
		signed, _ := rules.Sign(c.signer, rules.Statement{Kind: kind, Cluster: c.mark.Cluster, Index: c.index,
			Issued: time.Now(), For: binding, Digest: sha256.Sum256(body)})
		return signed
	}
	var answer any = struct{}{}
	switch r.URL.Path {
	case PollPath:
		news := News{Name: "paris", Read: []string{"corp.example"}, Mark: c.mark}
		if q.Rules != digestOf(c.rules) {
			news.Rules, news.Signed = []byte(c.rules), sign(rules.KindRules, []byte(c.rules))
		}
		if q.Issuers != c.issuers.Digest {
			news.Issuers = &c.issuers
		}
		news.Protocol, news.Changed, c.touched = rules.Protocol, c.touched, nil
		answer = news
	case ModulesPath:
		a := Briefings{Modules: map[string]Briefing{}}
		for path := range q.Have {
			a.Modules[path], c.asked = c.modules[path], append(c.asked, path)
		}
		answer = a
	case ReadersPath:
		a := Readers{Mark: c.mark, List: make([]Reader, len(q.List))}
		for i, asked := range q.List {
			for credential, reader := range c.readers {
				if digestOf(credential) == asked.Hash {
					a.List[i] = reader
				}
			}
		}
		answer = a
	case LedgerPath:
		for _, row := range q.Rows {
			c.rows[row.Client] = row.Count
		}
		c.addresses += len(q.Addresses)
		answer = Receipt{}
	}
	body, _ := json.Marshal(answer)
	w := httptest.NewRecorder()
	w.Header().Set(StatementHeader, base64.StdEncoding.EncodeToString(sign(AnswerKind, body)))
	w.Write(body)
	return w.Result(), nil
}

// site is a running client with the access of an edge in front of it.
type site struct {
	*Client
	t      *testing.T
	access *auth.Access
	ledger *ledger.Ledger
	stop   func()

	mu       sync.Mutex
	rules    string
	adoptErr error
}

const offlineTime = time.Hour

func startSite(t *testing.T, centre *fakeCentre, dir string, changes ...func(*Config)) *site {
	s := &site{t: t, ledger: ledger.Open(ledger.Config{Dir: dir + "/ledger"})}
	var err error
	config := Config{URL: "https://centre.example/", Dir: dir, Transport: centre, OfflineTokens: offlineTime,
		Token: centre.token, Ledger: s.ledger, Counters: func() (int64, int64) { return 0, 0 },
		Adopt: func(_ context.Context, _, body []byte, _ note.Verifier) error {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.adoptErr == nil {
				s.rules = string(body)
			}
			return s.adoptErr
		}}
	for _, change := range changes {
		change(&config)
	}
	s.Client, err = New(config)
	if err != nil {
		t.Fatal(err)
	}
	s.access = auth.New(auth.Config{Verifiers: []auth.Verifier{s.Client}, Changes: s.Changes})
	ctx, cancel := context.WithCancel(t.Context())
	var g sync.WaitGroup
	g.Go(func() { s.Run(ctx) })
	s.stop = sync.OnceFunc(func() { cancel(); g.Wait(); s.ledger.Close() })
	t.Cleanup(s.stop)
	synctest.Wait()
	return s
}

// may returns the answer to a client that asks for a private module.
func (s *site) may(client, credential string) error {
	r := httptest.NewRequestWithContext(fairshare.For(s.t.Context(), client), "GET", "/", nil)
	r.SetBasicAuth("any", credential)
	return s.access.May(r, "corp.example/m")
}

// want checks the class of the answer to each credential.
func (s *site) want(when string, class error, credentials ...string) {
	s.t.Helper()
	for _, credential := range credentials {
		if err := s.may("10.0.0.1", credential); !errors.Is(err, class) || class == artifact.ErrUnavailable && errors.Is(err, artifact.ErrLogin) {
			s.t.Errorf("%s: %s gets %v, want %v", when, credential, err, class)
		}
	}
}

func (s *site) wantRules(when, want string) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rules != want {
		s.t.Errorf("%s: the rules are %q, want %q", when, s.rules, want)
	}
}

// pass lets simulated time pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// simulate runs a test with a centre and one edge, whose directory is dir.
func simulate(t *testing.T, test func(t *testing.T, centre *fakeCentre, s *site, dir string)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		centre, dir := newCentre(t), t.TempDir()
		test(t, centre, startSite(t, centre, dir), dir)
	})
}
