package export

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
)

// describe asks the node about each item in q.Wants, and calls f once with each answer. The calls
// are not concurrent.
func (n node) describe(ctx context.Context, q bundle.DescribeRequest, f func(index int, a answer) error) error {
	first := 0
	for wants := range slices.Chunk(q.Wants, batchSize) {
		d := &describeBatch{node: n, request: q, pending: map[int]*answer{}, deliver: f}
		for i := range wants {
			d.pending[first+i] = nil
		}
		if err := d.complete(ctx); err != nil {
			return err
		}
		first += len(wants)
	}
	return nil
}

// describeBatch tracks one batch of bundle.DescribeRequest.Wants across retries.
type describeBatch struct {
	node    node
	request bundle.DescribeRequest
	// The keys of pending are the indexes of the items without a final answer. The value is the
	// latest answer that reported an outage, or nil.
	pending map[int]*answer
	deliver func(index int, a answer) error
}

// errOutage means that the node's response was complete, but some versions are temporarily
// unavailable.
var errOutage = errors.New("a version is temporarily unavailable")

// complete queries the node until every version or list in the batch has an answer. If some are
// still temporarily unavailable when the retries run out, their last error answers are passed to
// d.deliver.
func (d *describeBatch) complete(ctx context.Context) error {
	var err error
	for err == nil && len(d.pending) > 0 {
		err = d.node.conn.Host.Do(ctx, bundle.ExportVersions.Path, func(ctx context.Context) error {
			before := len(d.pending)
			err := d.askOnce(ctx)
			if retry.Of(err) != nil && !errors.Is(err, errOutage) && len(d.pending) < before {
				// This attempt made progress. Report success, so that the loop continues with a
				// fresh retry budget.
				return nil
			}
			return err
		})
	}
	if !errors.Is(err, errOutage) {
		return err
	}

	for i, a := range d.pending {
		// Host.Do gave up before this item was ever requested, so there is no answer to deliver.
		if a == nil {
			return err
		}
		if err := d.deliver(i, *a); err != nil {
			return err
		}
	}
	return nil
}

// askOnce asks the node about the versions and lists in d.pending, and passes the answers to
// d.deliver. Those that are temporarily unavailable stay pending instead.
func (d *describeBatch) askOnce(ctx context.Context) error {
	indexes := slices.Sorted(maps.Keys(d.pending))
	q := d.request
	q.Wants = nil
	for _, i := range indexes {
		q.Wants = append(q.Wants, d.request.Wants[i])
	}

	body, err := json.Marshal(q)
	if err != nil {
		return err
	}
	r, err := d.node.stream(ctx, http.MethodPost, bundle.ExportVersions.Path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer r.Close()

	var outage error
	in := json.NewDecoder(r)
	for range indexes {
		var a answer
		if err := in.Decode(&a); err != nil {
			return truncationError(err)
		}
		if a.Index < 0 || a.Index >= len(indexes) {
			return fmt.Errorf("the mirror sent a response for version %d of %d", a.Index, len(indexes))
		}

		i := indexes[a.Index]
		if err := a.markRetryable(fmt.Errorf("%w: %s", errOutage, a.Reason)); retry.Of(err) != nil {
			d.pending[i] = &a
			outage = retry.Either(err, outage)
			continue
		}
		delete(d.pending, i)
		if err := d.deliver(i, a); err != nil {
			return err
		}
	}
	return outage
}

// markRetryable makes err retryable if the answer reports a temporary failure. The node sets
// a.FaultAge when another host has failed. So a status of 500 or 502 without a FaultAge comes from
// the node itself rather than from its upstream, and is not retried.
func (a answer) markRetryable(err error) error {
	if a.FaultAge == "" && a.Status < http.StatusServiceUnavailable {
		return err
	}
	return outlast.MarkStatus(err, a.Status, http.Header{retry.AgeHeader: {a.FaultAge}})
}
