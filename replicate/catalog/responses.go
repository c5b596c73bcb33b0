package catalog

import (
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// The first byte of its ID puts a response into one of 256 groups. A full group evicts one
// response. This bounds the table without a counter or an index.
const responsesPerGroup = 256

// MaxResponses limits the responses in a [ResponsesCommand].
const MaxResponses = 100

// ResponsesCommand stores the last responses of sources.
type ResponsesCommand struct{ Responses []artifact.Response }

func (ResponsesCommand) kind() byte { return kindResponses }

func (c ResponsesCommand) encode(b []byte) ([]byte, error) {
	if len(c.Responses) > MaxResponses {
		return nil, errors.New("too many responses")
	}

	b = appendInts(b, int64(len(c.Responses)))
	for _, r := range c.Responses {
		if !isEncodable(r.At) || len(r.Body)+len(r.Codes) > artifact.MaxResponse {
			return nil, errors.New("time or size of a response out of range")
		}
		b = appendResponse(append(b, r.ID[:]...), r)
	}
	return b, nil
}

func decodeResponses(d *codec.Decoder) ResponsesCommand {
	next := func() artifact.Response { return decodeResponse(d.Take(len(artifact.ResponseID{})), d) }
	return ResponsesCommand{decodeList(d, MaxResponses, "responses", next)}
}

func appendResponse(b []byte, r artifact.Response) []byte {
	b = appendFlag(appendInts(b, r.At.UnixNano()), r.Needed)
	return codec.AppendString(codec.AppendString(b, r.Body), r.Codes)
}

func decodeResponse(id []byte, d *codec.Decoder) artifact.Response {
	r := artifact.Response{At: time.Unix(0, d.Int()).UTC(), Needed: d.Flag(), Body: []byte(d.Text()), Codes: d.Text()}
	copy(r.ID[:], id)
	return r
}

func parseResponse(key, value []byte) (artifact.Response, error) {
	d := verifyChecksum(key, value)
	r := decodeResponse(key, &d)
	if err := d.End(); err != nil {
		return artifact.Response{}, damaged(err, "response %x", key)
	}
	return r, nil
}

func (c ResponsesCommand) apply(tx Tx) (Result, error) {
	for _, r := range c.Responses {
		if err := tx.putResponse(r); err != nil {
			return Result{}, err
		}
	}
	return Result{}, nil
}

func (tx Tx) putResponse(r artifact.Response) error {
	others, err := tx.othersInGroup(r.ID)
	if err != nil {
		return err
	}

	if r.Needed {
		tx.factsEpochs.begin(string(r.ID[:])) // below moduleLevel, it may hold facts
	}

	rows := tx.bucket(bucketResponses)
	if len(others) >= responsesPerGroup {
		evicted := slices.MinFunc(others, compareForEviction)
		if err := rows.Delete(evicted.ID[:]); err != nil {
			return err
		}
	}
	return rows.Put(r.ID[:], appendChecksum(r.ID[:], appendResponse(nil, r)))
}

// compareForEviction puts the responses that are not needed first. Of these, the newest goes first,
// so that requests for random paths replace each other, and not the 404s of earlier builds.
func compareForEviction(a, b artifact.Response) int {
	switch {
	case a.Needed && b.Needed:
		return a.At.Compare(b.At)
	case a.Needed:
		return 1
	case b.Needed:
		return -1
	}
	return b.At.Compare(a.At)
}

func (tx Tx) othersInGroup(id artifact.ResponseID) (others []artifact.Response, _ error) {
	cur := tx.bucket(bucketResponses).Cursor()
	for key, value := cur.Seek(id[:1]); len(key) > 0 && key[0] == id[0]; key, value = cur.Next() {
		r, err := parseResponse(key, value)
		if err != nil {
			return nil, err
		}
		if r.ID != id {
			others = append(others, r)
		}
	}
	return others, nil
}

// Response returns a stored response, or the zero value if there is none.
func (c *Reader) Response(ctx context.Context, id artifact.ResponseID) (artifact.Response, error) {
	return query(ctx, c, func(tx Tx) (artifact.Response, error) { return tx.response(id) })
}

func (tx Tx) response(id artifact.ResponseID) (artifact.Response, error) {
	if value := tx.get(bucketResponses, id[:]); value != nil {
		return parseResponse(id[:], value)
	}
	return artifact.Response{}, nil
}

// HasSpareRoom reports whether a response can be stored without evicting another one.
func (c *Reader) HasSpareRoom(ctx context.Context, id artifact.ResponseID) (bool, error) {
	return query(ctx, c, func(tx Tx) (bool, error) {
		if tx.Level() < responseLevel {
			return true, nil
		}
		others, err := tx.othersInGroup(id)
		return err == nil && len(others) < responsesPerGroup, err
	})
}
