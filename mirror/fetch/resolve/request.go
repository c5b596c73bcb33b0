package resolve

import (
	"bytes"
	"context"
	"fmt"
	"time"
	"unicode/utf8"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/retry"
)

// send sends a request to the source. It retries after an isolated failure, which must not make the
// go command select an older version.
func (r *Resolver) send(ctx context.Context, op artifact.Op, mv module.Version) (*entry, []byte, error) {
	defer leaveSlotAfter(ctx, r.config.Flights.FetchBudget)()

	ctx, validAt := artifact.WithAge(ctx)
	ctx, staleness := artifact.WithStaleness(ctx)
	start := time.Now()
	body, err := retry.Briefly(ctx, r.config.Retry, func(ctx context.Context) ([]byte, error) {
		switch op {
		case artifact.OpList:
			return r.config.Upstream.Versions(ctx, mv.Path)
		case artifact.OpLatest:
			return r.config.Upstream.Latest(ctx, mv.Path)
		}
		return r.config.Upstream.Query(ctx, mv.Path, mv.Version)
	})
	if r.config.IsEdge && retry.Of(err) != nil && time.Since(start) >= r.config.Flights.FetchBudget {
		// The centre has waited for the git host. A retry would make the client wait as long again.
		err = artifact.WithText(context.DeadlineExceeded, err.Error())
	}
	if err != nil {
		return nil, nil, retry.ExplainTimeout(ctx, r.config.Log, "the source", err)
	}

	e, err := parseEntry(op, mv.Path, body)
	e.validAt, e.staleness = validAt(), staleness()
	return e, body, err
}

// leaveSlotAfter frees the slot of the flight after d, unless stop is called first. A clone can take
// hours, and the requests for one large repository must not hold up all other modules.
func leaveSlotAfter(ctx context.Context, d time.Duration) (stop func()) {
	left := make(chan struct{})
	timer := time.AfterFunc(d, func() {
		fairshare.Held(ctx).Leave()
		close(left)
	})

	return func() {
		if !timer.Stop() {
			<-left
		}
	}
}

// parseEntry validates the response of a source or a peer.
func parseEntry(op artifact.Op, path string, body []byte) (*entry, error) {
	if op != artifact.OpList {
		info, err := parseResolved(body, path)
		return &entry{answer: NewAnswer(info), heldCount: upstreamOnly}, err
	}

	// HTML or binary data would pass as an empty list, because the go command ignores invalid lines.
	if !utf8.Valid(body) || bytes.ContainsAny(body, "<\x00") {
		return &entry{}, fmt.Errorf("the source's response is not a list: %w", artifact.ErrMalformed)
	}
	return &entry{versions: artifact.ParseList(body, path)}, nil
}

// parseResolved parses a .info file and returns it in canonical form. It fails if the version is
// not valid for path.
func parseResolved(body []byte, path string) ([]byte, error) {
	info, err := artifact.ParseInfo(body)
	if err != nil {
		return nil, err
	}
	if err := module.Check(path, info.Version); err != nil {
		return nil, fmt.Errorf("the source returned version %s, which this path cannot have: %w",
			info.Version, artifact.ErrMalformed)
	}
	return info.JSON(), nil
}
