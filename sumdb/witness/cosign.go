package witness

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

const (
	timeout = 5 * time.Second // timeout for one request, and for a whole call to Cosign
	// grace is how much longer Cosign waits for the remaining witnesses once it has enough
	// cosignatures.
	grace = 20 * time.Millisecond
)

// ErrAhead means that witnesses claim to have seen a tree that is larger than the checkpoint's, or
// that conflicts with it. The witnesses provide no proof of that claim.
var ErrAhead = errors.New("a witness has a newer or different history of the log")

var errClosed = fmt.Errorf("cosign: the node is stopping: %w", artifact.ErrUnavailable)

// Request asks for cosignatures on one checkpoint.
type Request struct {
	Name       string // the name of the log
	Size       int64  // the number of records in the checkpoint's tree
	Checkpoint []byte // the log's signed checkpoint; Cosign discards any cosignatures on it

	// Prove returns the consistency proof between the trees of sizes old and Size, where 0 < old <
	// Size. It is called concurrently, and for slow witnesses even after Cosign has returned.
	Prove func(ctx context.Context, old int64) (tlog.TreeProof, error)

	// Enough reports whether cosignatures by the given keys, which are sorted, would suffice. If it
	// returns true for a set of keys, it must also do so for every superset.
	Enough func(keys []string) bool

	// All makes Cosign wait for every witness, and fail if any of them reports a newer or different
	// tree. An unresponsive witness is still tolerated if the others provide enough cosignatures.
	All bool
}

// Cosign submits a checkpoint to all witnesses. It returns the checkpoint with their cosignatures
// as soon as they satisfy req.Enough, or an error within 5s. Slower witnesses get the checkpoint,
// or a later one, in the background.
//
// The error matches [ErrAhead] if so many witnesses report a newer or different tree that the rest
// could not satisfy req.Enough. A lying minority therefore cannot cause it, unless req.All is set.
// Any other error matches [artifact.ErrUnavailable].
func (g *Group) Cosign(ctx context.Context, req Request) (cosigned []byte, err error) {
	if req.Checkpoint, err = withoutCosignatures(req); err != nil {
		return nil, err
	}

	start := time.Now()
	j := &job{Request: req, results: make(chan result, len(g.members))}
	defer j.returned.Store(true)
	latencies, err := g.enqueue(j)
	if err != nil {
		return nil, err
	}

	responses := tally{Request: req, members: g.members, answers: make([]answer, len(g.members))}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	limit := timeout // the total time to wait, measured from start
	for range g.members {
		if !req.All && responses.isAhead() {
			break
		}
		if !req.All && responses.Enough(responses.keys(signed)) {
			// Further cosignatures are optional. Wait only for the grace period, and only if some
			// witness is likely to respond within it.
			limit = min(limit, time.Since(start)+grace)
			if !responses.expectsMore(latencies, limit) {
				break
			}
			timer.Reset(limit - time.Since(start))
		}

		select {
		case r := <-j.results:
			responses.answers[r.member] = r.answer
		case <-timer.C:
			return responses.verdict()
		case <-g.ctx.Done():
			return nil, errClosed
		case <-ctx.Done():
			return nil, fmt.Errorf("%s: %w: %w", responses.describe(), context.Cause(ctx), artifact.ErrUnavailable)
		}
	}
	return responses.verdict()
}

// withoutCosignatures returns a copy of the checkpoint that has the log's signatures only.
func withoutCosignatures(req Request) ([]byte, error) {
	header := fmt.Sprintf("%s\n%d\n", req.Name, req.Size)
	// Parse the note without verifying it. Given no verifiers, note.Open always fails, but its
	// error contains the parsed note.
	_, err := note.Open(req.Checkpoint, nil)
	if e, ok := errors.AsType[*note.UnverifiedNoteError](err); ok && strings.HasPrefix(e.Note.Text, header) {
		// A witness could have the same name as the log, so also check the length: cosignatures are
		// longer than plain signatures.
		const keyIDSize = 4
		plainLen := base64.StdEncoding.EncodedLen(keyIDSize + ed25519.SignatureSize)
		sigs := slices.DeleteFunc(e.Note.UnverifiedSigs, func(s note.Signature) bool {
			return s.Name != req.Name || len(s.Base64) != plainLen
		})
		if len(sigs) > 0 {
			return note.Sign(&note.Note{Text: e.Note.Text, Sigs: sigs})
		}
	}
	return nil, fmt.Errorf("cosign: the note is not a signed checkpoint of %s with %d records: %w",
		req.Name, req.Size, artifact.ErrUnavailable)
}

// tally holds the answers to one call of Cosign.
type tally struct {
	Request
	members []member
	answers []answer // answers[i] is the response from members[i]
}

// keys returns the keys of the witnesses whose answer has the outcome o.
func (t *tally) keys(o outcome) []string {
	return t.keysFunc(func(a answer) bool { return a.outcome == o })
}

func (t *tally) keysFunc(match func(answer) bool) []string {
	var keys []string
	for i, a := range t.answers {
		if match(a) {
			keys = append(keys, t.members[i].Key)
		}
	}
	return keys
}

// isAhead reports whether Cosign must fail with [ErrAhead], no matter how the remaining witnesses
// respond.
func (t *tally) isAhead() bool {
	if len(t.keys(ahead)) == 0 {
		return false
	}

	all := t.keysFunc(func(answer) bool { return true })
	others := t.keysFunc(func(a answer) bool { return a.outcome != ahead })
	return t.All || t.Enough(all) && !t.Enough(others)
}

// expectsMore reports whether a witness that has not answered yet is likely to cosign within limit.
// expected holds the estimated response time of each witness.
func (t *tally) expectsMore(expected []time.Duration, limit time.Duration) bool {
	for i, a := range t.answers {
		if a.outcome == pending && expected[i] < limit {
			return true
		}
	}
	return false
}

// verdict returns the result of Cosign for the answers that have arrived so far.
func (t *tally) verdict() ([]byte, error) {
	if t.isAhead() {
		return nil, fmt.Errorf("%s: %w", t.describe(), ErrAhead)
	}
	if !t.Enough(t.keys(signed)) {
		return nil, fmt.Errorf("too few cosignatures: %s: %w", t.describe(), artifact.ErrUnavailable)
	}

	// Append to a copy, because requests to slower witnesses may still be reading the checkpoint.
	msg := slices.Clone(t.Checkpoint)
	for _, a := range t.answers {
		msg = append(msg, a.line...)
	}
	return msg, nil
}

// describe returns a message that states how many witnesses cosigned, and why the others did not.
func (t *tally) describe() string {
	parts := []string{fmt.Sprintf("%d of %d witnesses cosigned %s at %d records",
		len(t.keys(signed)), len(t.members), t.Name, t.Size)}
	for i, a := range t.answers {
		if a.outcome == pending {
			// Cosign may have failed early without waiting for this witness, so do not report it as
			// unresponsive.
			if t.isAhead() {
				continue
			}
			a.problem = noResponse
		}
		if a.outcome != signed {
			parts = append(parts, t.members[i].Name()+" "+a.problem)
		}
	}
	return strings.Join(parts, "; ")
}
