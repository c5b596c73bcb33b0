package edge

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/rules"
)

// Config configures a Client. URL, Token, Dir and Adopt are required.
type Config struct {
	URL       string            // the URL of the centre's client port
	Token     func() string     // returns the edge's token; called for each request, so it can be rotated
	Dir       string            // where the edge saves its id and cached token hashes; created by New
	Transport http.RoundTripper // if nil, the client creates its own transport

	// RetryFor is how long to keep retrying a request to the centre while a client is waiting for
	// it; see [retry.Host]. It may be 0.
	RetryFor time.Duration

	// OfflineTokens is how long cached client tokens remain valid after the last contact with the
	// centre.
	OfflineTokens time.Duration

	// Adopt applies the centre's rules. It is called at startup and whenever they change, but never
	// concurrently. The signature has already been verified with the given key, and is not a
	// replay. A failed call is retried.
	Adopt func(ctx context.Context, signed, body []byte, key note.Verifier) error

	// Site is the local mirror, which receives a [Briefing] from the centre for each module that it
	// stores. If Site is nil, no briefings are requested.
	Site Site
	// CopiesAhead means that the edge copies files before clients ask for them. Polls are then
	// shorter, so that version lists are updated soon after the files.
	CopiesAhead bool

	Ledger   *ledger.Ledger              // the local ledger, whose rows are sent to the centre; may be nil
	Counters func() (hits, misses int64) // returns the counts of requests since the start; may be nil
	Version  string                      // the version of modmirror, which is reported to the centre
	Log      *slog.Logger                // if nil, nothing is logged
}

// Client manages an edge's connection to its centre.
type Client struct {
	config   Config
	instance string
	tokens   *tokenCache
	findings *findings
	briefer  *briefer
	jwts     jwtVerifier
	refusals chan ledger.Refusal // refusals waiting to be sent to the centre
	health   *retry.Host
	asking   *fairshare.Pool // limits the requests about unknown credentials, fairly among clients
	offers   chan offer      // holds the centre's newest rules until they are passed to Config.Adopt
	tried    chan struct{}   // closed when the first poll has ended
	// sent holds the ledger batches that are waiting to be sent a second time, oldest first. It
	// needs no lock: only sendLedger uses it, and then leave during shutdown.
	sent []sentBatch

	mu   sync.Mutex
	link linkState // guarded by mu
}

// New returns a Client, loading any cached tokens that a previous run saved to disk. It does not
// contact the centre.
func New(c Config) (*Client, error) {
	_, key, err := ParseToken(c.Token())
	if err != nil {
		return nil, err
	}

	c.URL = strings.TrimRight(c.URL, "/")
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.Transport == nil {
		c.Transport = newTransport()
	}
	if c.Counters == nil {
		c.Counters = func() (int64, int64) { return 0, 0 }
	}

	instance, err := loadInstance(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("the id of this edge: %w", err)
	}

	client := &Client{config: c, instance: instance, tokens: loadTokenCache(c, key), asking: fairshare.New(maxAsking),
		offers: make(chan offer, 1), tried: make(chan struct{}), findings: loadFindings(c),
		refusals: make(chan ledger.Refusal, maxQueuedRefusals)}
	client.briefer = newBriefer(client)
	client.health = retry.NewHost(c.RetryFor, client.probe)
	return client, nil
}

func newTransport() *http.Transport {
	return &http.Transport{Proxy: egress.Proxy, OnProxyConnectResponse: egress.CheckTunnel,
		ForceAttemptHTTP2: true, MaxIdleConnsPerHost: 8,
		IdleConnTimeout: time.Minute, TLSHandshakeTimeout: 10 * time.Second}
}

// loadInstance returns the id of this edge, creating one if necessary. The id must persist as long
// as the local ledger does. The centre sums the totals of all ids, so it would count rows twice if
// they arrived under a new id.
func loadInstance(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return "", err
	}

	path := filepath.Join(dir, "instance")
	b, err := os.ReadFile(path)
	if id := strings.TrimSpace(string(b)); ledger.IsInstance(id) {
		return id, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}

	id := rand.Text()[:12]
	return id, disk.Replace(path, []byte(id+"\n"))
}

// Run keeps the edge in sync with the centre until ctx is done. It then spends up to three seconds
// sending any remaining ledger rows. Call it only once.
func (c *Client) Run(ctx context.Context) {
	var g sync.WaitGroup
	g.Go(func() { c.runPolls(ctx) })
	g.Go(func() { c.adopt(ctx) })
	g.Go(func() { c.sendLedger(ctx) })
	g.Go(func() { c.sendRefusals(ctx) })
	g.Go(func() { c.briefer.run(ctx) })
	g.Go(func() { c.tokens.keepSaved(ctx) })
	g.Wait()

	c.health.Close()
	c.jwts.close()
	c.leave(context.WithoutCancel(ctx))
	if t, ok := c.config.Transport.(*http.Transport); ok {
		t.CloseIdleConnections()
	}
}

// sumsTimeout is long, because the centre may have to clone a repository.
const sumsTimeout = 10 * time.Minute

// Sums returns the centre's signed record of a private version. The centre fetches the version if
// necessary. Its HTTP status determines the error: a 404 matches [fs.ErrNotExist], for example.
func (c *Client) Sums(ctx context.Context, mv module.Version) (zip, mod string, info []byte, err error) {
	s, err := retry.Ask(ctx, c.health, mv.String(), func(ctx context.Context) (s Sums, err error) {
		_, err = c.call(ctx, SumsPath, sumsTimeout, mv, &s)
		return s, err
	}, nil)
	return s.Zip, s.Mod, s.Info, err
}

// probe checks whether the centre is reachable.
func (c *Client) probe(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.config.URL+"/healthz", nil)
	if err != nil {
		return err
	}

	resp, err := c.config.Transport.RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
}

// OpenFeed downloads an advisory feed from the centre. The caller must verify its digest and limit
// its size.
func (c *Client) OpenFeed(ctx context.Context, digest string) (io.ReadCloser, error) {
	resp, _, err := c.post(ctx, FeedPath, slowTimeout, Feed{digest})
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// ErrImpostor means that a response is not validly signed by the centre.
var ErrImpostor = fmt.Errorf("the answer is not signed with the key in the edge's token; check the URL, "+
	"or get a new token if the centre's key was replaced: %w", artifact.ErrUnavailable)

// ErrRevoked means that the centre has rejected the edge's own token. It does not indicate a
// problem with a client's credential.
var ErrRevoked = fmt.Errorf("the centre refuses the token of this edge, because it is revoked or has expired; "+
	"its operator needs a new one from modmirror token add --edge: %w", artifact.ErrUnavailable)

// expectation holds the values that the signed statement in a response must match.
type expectation struct {
	key     note.Verifier
	keyText string
	binding string
}

// open verifies that the centre signed body in response to this request, and returns the statement.
func (p expectation) open(signed []byte, kind string, body []byte) (rules.Statement, error) {
	st, err := rules.Open(signed, p.key, kind)
	if err != nil || st.For != p.binding || st.Check(body) != nil {
		return rules.Statement{}, ErrImpostor
	}
	return st, nil
}

const (
	maxAnswer   = 64 << 20
	bodyTimeout = 2 * time.Minute
)

// call sends a request to the centre, and verifies and decodes the signed response. The timeout
// applies to the wait for the response to begin.
func (c *Client) call(ctx context.Context, path string, timeout time.Duration, question,
	answer any) (expectation, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout+bodyTimeout)
	defer cancel()

	resp, p, err := c.post(ctx, path, timeout, question)
	if err != nil {
		return p, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return p, retry.Mark(unavailable("the answer of the centre is cut short: %v", err))
	}

	// A decoding error can be ignored, because the signature is verified below.
	signed, _ := base64.StdEncoding.DecodeString(resp.Header.Get(StatementHeader))
	if _, err := p.open(signed, AnswerKind, body); err != nil {
		return p, err
	}

	if err := json.Unmarshal(body, answer); err != nil {
		return p, unavailable("the answer of the centre is malformed: %v", err)
	}
	return p, nil
}

// post sends a request to the centre. Any status but 200 is an error. Redirects are not followed,
// so the secret is never sent to another host.
func (c *Client) post(ctx context.Context, path string, timeout time.Duration,
	question any) (*http.Response, expectation, error) {
	secret, key, err := ParseToken(c.config.Token())
	if err != nil {
		return nil, expectation{}, unavailable("%v", err)
	}
	body, err := json.Marshal(question)
	if err != nil {
		return nil, expectation{}, err
	}

	nonce := rand.Text()
	p := expectation{keyText: key, binding: Binding(sha256.Sum256([]byte(secret)), path, nonce, body)}
	p.key, _ = note.NewVerifier(key) // ParseToken has already validated the key

	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.config.URL+path, bytes.NewReader(body))
	if err != nil {
		cancel()
		return nil, p, err
	}
	req.Header = http.Header{
		"Authorization": {"Bearer " + secret},
		"Content-Type":  {"application/json"},
		NonceHeader:     {nonce},
		// A nil Idempotency-Key is not sent, but it allows net/http to retry the POST if the server
		// has closed an idle connection.
		"Idempotency-Key": nil,
	}

	silent := time.AfterFunc(timeout, cancel)
	defer silent.Stop()
	resp, err := egress.Checked(c.config.Transport).RoundTrip(req)
	if err != nil {
		defer cancel()
		if !silent.Stop() {
			return nil, p, retry.Mark(unavailable("the centre has not answered within %v", timeout))
		}
		return nil, p, retry.Either(unavailable("the centre cannot be reached: %v", err), retry.MarkTransport(err))
	}

	resp.Body = cancelOnClose{resp.Body, cancel}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, p, refusalOf(resp)
	}
	return resp, p, nil
}

type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b cancelOnClose) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}

// refusalOf returns the error for a status other than 200.
func refusalOf(resp *http.Response) error {
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // best effort; the status code decides the error
	text, _, _ := strings.Cut(string(b), "\n")
	text = artifact.PlainText(text)

	status := resp.StatusCode
	if resp.Header.Get(CentreHeader) == "" {
		// Every release that can issue edge tokens also serves the edge routes. A 404 or 405
		// without the centre's header must therefore come from some other server.
		if status == http.StatusNotFound || status == http.StatusMethodNotAllowed {
			return retry.Mark(unavailable("another server answers in place of the centre (status %d); check that a node of "+
				"the centre runs behind this URL", status))
		}
		return retry.MarkStatus(unavailable("the centre or a proxy before it answers with status %d", status),
			status, resp.Header)
	}

	switch status {
	case http.StatusUnauthorized, http.StatusTooManyRequests: // the centre sends 429 after repeated 401s
		return ErrRevoked
	case http.StatusNotFound:
		return fmt.Errorf("%s: %w", text, fs.ErrNotExist)
	case http.StatusForbidden:
		return fmt.Errorf("%s: %w", text, artifact.ErrPolicy)
	}
	return retry.MarkStatus(unavailable("the centre answers with status %d: %s", status, text), status, resp.Header)
}

func unavailable(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), artifact.ErrUnavailable)
}
