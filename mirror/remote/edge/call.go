package edge

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/remote/rules"
)

const (
	maxAnswer   = 64 << 20
	bodyTimeout = 2 * time.Minute // starts anew while a body is arriving
)

// ErrImpostor means that a response is not validly signed by the centre.
var ErrImpostor = fmt.Errorf("the response is not signed with the key in the edge's token; check the URL, "+
	"or get a new token if the primary mirror's key was replaced: %w", artifact.ErrUnavailable)

// ErrRevoked means that the centre has rejected the edge's own token. It does not indicate a
// problem with a client's credential.
var ErrRevoked = fmt.Errorf("the primary mirror refuses the token of this edge, because it is revoked or has expired; "+
	"its operator needs a new one from modmirror token add --edge: %w", artifact.ErrUnavailable)

// call sends a request to the centre, and verifies and decodes the signed response. The timeout
// applies to the wait for the response to begin. The result lets the caller verify parts of the
// response that have their own signature, such as the rules in [News].
func (c *Client) call(ctx context.Context, path string, timeout time.Duration,
	request, response any) (responseVerifier, error) {
	ctx, cancel := stall.WithBudget(ctx, timeout+bodyTimeout)
	defer cancel()

	resp, verifier, err := c.post(ctx, path, timeout, request)
	if err != nil {
		return verifier, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(stall.Reporting(ctx, resp.Body), maxAnswer))
	if err != nil {
		return verifier, retry.Mark(unavailable("the response from the primary mirror is truncated: %v", err))
	}

	// A decoding error can be ignored, because the signature is verified below.
	signed, _ := base64.StdEncoding.DecodeString(resp.Header.Get(StatementHeader))
	statement, err := verifier.verify(signed, AnswerKind, body)
	if err != nil {
		return verifier, err
	}
	c.updateLink(func(s *linkState) { s.noteSigner(statement.Cluster) })

	if err := json.Unmarshal(body, response); err != nil {
		return verifier, unavailable("the response from the primary mirror is malformed: %v", err)
	}
	return verifier, nil
}

// post sends a request to the centre. Any status but 200 is an error. Redirects are not followed,
// so the secret is never sent to another host.
func (c *Client) post(ctx context.Context, path string, timeout time.Duration,
	request any) (*http.Response, responseVerifier, error) {
	secret, key, err := ParseToken(c.config.Token())
	if err != nil {
		return nil, responseVerifier{}, unavailable("%v", err)
	}
	body, err := json.Marshal(request)
	if err != nil {
		return nil, responseVerifier{}, err
	}

	nonce := rand.Text()
	verifier := responseVerifier{keyText: key, binding: Binding(sha256.Sum256([]byte(secret)), path, nonce, body)}
	verifier.key, _ = note.NewVerifier(key) // ParseToken has already validated the key

	ctx, cancel := context.WithCancel(ctx)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.config.URL+path, bytes.NewReader(body))
	if err != nil {
		cancel()
		return nil, verifier, err
	}
	req.Header = http.Header{
		"Authorization": {"Bearer " + secret},
		"Content-Type":  {"application/json"},
		NonceHeader:     {nonce},
		// A nil Idempotency-Key is not sent, but it allows net/http to retry the POST if the server
		// has closed an idle connection.
		"Idempotency-Key": nil,
	}

	// A large request, such as a batch of the ledger, may share a slow link with zips.
	headerCtx, release := stall.WithBudget(context.WithoutCancel(ctx), timeout)
	defer release()
	stopTimer := context.AfterFunc(headerCtx, cancel)
	defer stopTimer()
	req.Body = io.NopCloser(stall.Reporting(headerCtx, req.Body))

	call := trace.BeginCall(ctx, trace.Primary, req.Header)
	resp, err := egress.Checked(c.config.Transport).RoundTrip(req)
	call.End(resp)
	if err != nil {
		defer cancel()
		if timedOut := !stopTimer(); timedOut {
			return nil, verifier, retry.Mark(unavailable("the primary mirror has not responded within %v", timeout))
		}
		unreachableErr := unavailable("the primary mirror cannot be reached: %v", err)
		return nil, verifier, retry.Either(unreachableErr, retry.MarkTransport(err))
	}

	resp.Body = cancelOnClose{ReadCloser: resp.Body, cancel: cancel}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, verifier, statusError(resp)
	}
	return resp, verifier, nil
}

// responseVerifier holds the values that the signed statement in a response must match.
type responseVerifier struct {
	key     note.Verifier
	keyText string
	binding string // identifies the request; see [Binding]
}

// verify checks that the centre signed body in response to this request, and returns the
// [rules.Statement] parsed from signed.
func (v responseVerifier) verify(signed []byte, kind string, body []byte) (rules.Statement, error) {
	st, err := rules.Open(signed, v.key, kind)
	if err != nil || st.For != v.binding || st.Check(body) != nil {
		return rules.Statement{}, ErrImpostor
	}
	return st, nil
}

type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b cancelOnClose) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}

// statusError returns the error for a status other than 200.
func statusError(resp *http.Response) error {
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // best effort; the status code decides the error
	text, _, _ := strings.Cut(string(b), "\n")
	text = printable.Text(text)

	status := resp.StatusCode
	if resp.Header.Get(CentreHeader) == "" {
		// Every release that can issue edge tokens also serves the edge routes. A 404 or 405
		// without the centre's header must therefore come from some other server.
		if status == http.StatusNotFound || status == http.StatusMethodNotAllowed {
			return retry.Mark(unavailable("another server responds in place of the primary mirror (status %d); check that a node of "+
				"the primary mirror runs behind this URL", status))
		}
		return retry.MarkStatus(unavailable("the primary mirror or a proxy in front of it returns status %d", status),
			status, resp.Header)
	}

	switch status {
	case http.StatusUnauthorized, http.StatusTooManyRequests: // the centre sends 429 after repeated 401s
		return ErrRevoked
	case http.StatusNotFound:
		return artifact.WithCodes(artifact.NotExist("%s", text), resp.Header)
	case http.StatusForbidden:
		return fmt.Errorf("%s: %w", text, artifact.ErrPolicy)
	}

	err := unavailable("the primary mirror returns status %d: %s", status, text)
	if codes := (artifact.Absence{Codes: resp.Header.Get(artifact.CodeHeader)}); codes.Is(artifact.ErrLFS) {
		if status == http.StatusBadGateway { // the primary works, but no retry gets this version from it
			err = artifact.WithText(artifact.ErrBadVersion, text)
		}
		err = artifact.Mark(err, artifact.ErrLFS)
	}
	return retry.MarkStatus(err, status, resp.Header)
}

func unavailable(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), artifact.ErrUnavailable)
}

// linkError turns err into [artifact.ErrUnavailable], so that callers do not mistake a failure to
// communicate with the centre for an unknown credential or module.
func linkError(err error) error {
	if errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	return unavailable("%v", err)
}

// errStaleResponse means that a response is older than one that the edge has already received.
var errStaleResponse = retry.Mark(unavailable("a node of the primary mirror lacks a change that this edge has seen"))
