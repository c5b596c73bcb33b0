package witness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/base/printable"
)

const (
	endpoint = "/add-checkpoint"
	// maxResponseSize limits the size of a witness's response, in bytes. It leaves room for
	// post-quantum signatures, which take several KiB each.
	maxResponseSize = 64 << 10
	// maxAttempts limits how many times a checkpoint is submitted to one witness. It is resubmitted
	// only if the witness's tree size was not the one we assumed.
	maxAttempts = 4
)

// outcome classifies a witness's response. It is also used as a metric label.
type outcome string

const (
	pending     outcome = ""
	signed      outcome = "cosigned"
	stale       outcome = "stale"       // the proof did not start at the witness's current tree size
	ahead       outcome = "ahead"       // the witness has a larger or conflicting tree
	refused     outcome = "refused"     // the witness rejects the log, the log's key or the request
	invalid     outcome = "invalid"     // the response violates the protocol
	unavailable outcome = "unavailable" // the witness did not respond, or failed temporarily
)

// noResponse describes a witness that has timed out. It follows the witness's name in a message.
const noResponse = "has not responded (check that it runs and that this node can reach it)"

// answer is the result of one request.
type answer struct {
	outcome outcome
	size    int64  // the witness's current tree size, if the outcome is signed or stale
	line    string // the verified signature line, if the outcome is signed
	problem string // what went wrong, worded to follow the witness's name in a message
}

func failure(o outcome, format string, args ...any) answer {
	return answer{outcome: o, problem: fmt.Sprintf(format, args...)}
}

// submit asks one witness for its cosignature, and updates q.size to the witness's tree size.
func (g *Group) submit(q *queue, req Request) (a answer) {
	m := g.members[q.member]
	if q.size > req.Size {
		// A request states the tree size that the witness last cosigned, and the protocol forbids a
		// size above the checkpoint's. Send 0 instead, so that the witness responds with its actual
		// size.
		q.size = 0
	}

	for range maxAttempts {
		a = g.attempt(m, req, q.size)
		g.metrics.requests.WithLabelValues(m.Name(), string(a.outcome)).Inc()
		if a.outcome == signed || a.outcome == stale {
			q.size = a.size
		}
		if a.outcome != stale {
			break
		}
	}
	return a
}

// attempt submits the checkpoint once, with a consistency proof from oldSize, the tree size that
// the witness is assumed to have cosigned last.
func (g *Group) attempt(m member, req Request, oldSize int64) answer {
	ctx, cancel := context.WithTimeout(g.ctx, timeout)
	defer cancel()

	body := fmt.Appendf(nil, "old %d\n", oldSize)
	if 0 < oldSize && oldSize < req.Size {
		proof, err := req.Prove(ctx, oldSize)
		if err != nil {
			return failure(unavailable, "needs a proof from %d records, which this node cannot make: %v", oldSize, err)
		}
		for _, hash := range proof {
			body = fmt.Appendf(body, "%s\n", hash)
		}
	}

	status, reply, err := g.post(ctx, m.URL+endpoint, fmt.Appendf(body, "\n%s", req.Checkpoint))
	if err == nil {
		return interpret(m, req, oldSize, status, reply)
	}

	if ctx.Err() != nil {
		return failure(unavailable, noResponse)
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err // strip the URL, whose user name or path may contain a token
	}
	return failure(unavailable, "is not reachable: %s (check its URL and that it runs)",
		printable.Truncate(printable.Text(err.Error()), 200))
}

// post sends a POST request, and returns the response's status code and body. It reads at most
// maxResponseSize+1 bytes, so that the caller can detect an oversized body.
func (g *Group) post(ctx context.Context, target string, body []byte) (int, []byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	r.Header.Set("User-Agent", g.userAgent)
	// A nil Idempotency-Key is not sent, but it allows net/http to retry the POST if the witness
	// has closed an idle connection.
	r.Header["Idempotency-Key"] = nil

	resp, err := g.client.Do(r)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()

	reply, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize+1))
	return resp.StatusCode, reply, err
}

// interpret classifies a witness's response. It never quotes the body, because error pages may echo
// the URL, which can contain a token.
func interpret(v note.Verifier, req Request, oldSize int64, status int, body []byte) answer {
	switch {
	case status == http.StatusOK:
		return verify(v, req, body)
	case status == http.StatusConflict:
		return interpretConflict(req, oldSize, body)
	case status == http.StatusUnprocessableEntity && oldSize > 0:
		return contradiction(oldSize)
	case status == http.StatusNotFound:
		return failure(refused, "does not know the log (status 404: check its URL, and ask its operator to add the log's name and key)")
	case status == http.StatusForbidden: // some witnesses also send this status for an unknown log
		return failure(refused, "does not trust the log or has another key for it (status 403: ask its operator to add the log's name and key)")
	case status/100 == 3:
		return failure(refused, "redirects (status %d: configure its final URL)", status)
	case status >= 500 || status == http.StatusTooManyRequests:
		return failure(unavailable, "is failing or overloaded (status %d: if this persists, contact its operator)", status)
	}
	return failure(refused, "refuses the request (status %d: check its URL and credentials)", status)
}

// verify checks and returns the witness's cosignature in body. It ignores signatures by other keys.
func verify(v note.Verifier, req Request, body []byte) answer {
	if len(body) > maxResponseSize {
		return failure(invalid, "sent more than %d KiB (check its URL)", maxResponseSize>>10)
	}

	n, err := note.Open(slices.Concat(req.Checkpoint, body), note.VerifierList(v))
	// The body must contain only signature lines. A blank line in it would extend the note's text,
	// and the cosignature would then cover something other than our checkpoint.
	if err != nil || len(n.Text) >= len(req.Checkpoint) {
		return failure(invalid, "sent no valid cosignature (check that its configured key and URL belong together)")
	}
	return answer{outcome: signed, size: req.Size, line: fmt.Sprintf("— %s %s\n", v.Name(), n.Sigs[0].Base64)}
}

// interpretConflict distinguishes the two meanings of status 409: the witness has a tree of a
// different size, or a different root at the same size.
func interpretConflict(req Request, oldSize int64, body []byte) answer {
	n, err := strconv.ParseUint(strings.TrimSpace(string(body)), 10, 63)
	size := int64(n)

	switch {
	case err == nil && size > req.Size:
		return failure(ahead, "already has %d records", size)
	case err == nil && size != oldSize:
		return answer{
			outcome: stale,
			size:    size,
			problem: "reports another size at each attempt (check that only one cluster has the log's key)",
		}
	case oldSize == req.Size && oldSize > 0:
		return contradiction(oldSize)
	}
	return failure(invalid, "reports a conflict without a usable size (status 409: contact its operator)")
}

func contradiction(size int64) answer {
	return failure(ahead, "has a different tree at %d records", size)
}
