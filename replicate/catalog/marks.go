package catalog

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/base/codec"
)

// MarkCommand sets the time of marks. A mark records that the cluster has seen or reported an
// advisory, or the loss of a ledger. Packages guard/exposure and feature/ledger define the keys.
// One more mark has the start of the rollback window (rollback.go).
type MarkCommand struct {
	Keys []string
	At   int64 // nanoseconds since 1970; 0 deletes the marks
	// Exclusive makes the command stale if a mark exists with another time.
	Exclusive bool
}

// MaxMarks limits the keys in a [MarkCommand].
const MaxMarks = 8192

const maxMarkKey = 32 // bytes

func (MarkCommand) kind() byte { return kindMark }

func (c MarkCommand) encode(b []byte) ([]byte, error) {
	if c.At < 0 || len(c.Keys) > MaxMarks {
		return nil, errors.New("time or number of marks out of range")
	}
	return appendFlag(appendInts(appendStrings(b, c.Keys), c.At), c.Exclusive), nil
}

func decodeMark(d *codec.Decoder) MarkCommand {
	return MarkCommand{Keys: decodeStrings(d, MaxMarks, "marks"), At: d.Int(), Exclusive: d.Flag()}
}

func (c MarkCommand) apply(tx Tx) (Result, error) {
	rows := tx.bucket(bucketMarks)
	for _, key := range c.Keys {
		if key == "" || len(key) > maxMarkKey {
			return invalid("the key of a mark has %d bytes", len(key)), nil
		}

		at, err := parseMark([]byte(key), rows.Get([]byte(key)))
		if err != nil {
			return Result{}, err
		}
		if c.Exclusive && at != 0 && at != c.At {
			return stale("another node has reported this advisory"), nil
		}
	}

	var errs []error
	for _, key := range c.Keys {
		if c.At == 0 {
			errs = append(errs, rows.Delete([]byte(key)))
		} else {
			errs = append(errs, rows.Put([]byte(key), appendChecksum([]byte(key), appendInts(nil, c.At))))
		}
	}
	return Result{}, errors.Join(errs...)
}

// parseMark returns the time in a row of bucketMarks, or 0 if value is nil.
func parseMark(key, value []byte) (int64, error) {
	if value == nil {
		return 0, nil
	}

	d := verifyChecksum(key, value)
	at := d.Int()
	if err := d.End(); err != nil {
		return 0, damaged(err, "mark %x", key)
	}
	return at, nil
}

// Marks returns the times of those of the given marks that exist.
func (r Policies) Marks(ctx context.Context, keys []string) (map[string]time.Time, error) {
	return query(ctx, r.reader, func(tx Tx) (map[string]time.Time, error) {
		times := map[string]time.Time{}
		for _, key := range keys {
			at, err := parseMark([]byte(key), tx.get(bucketMarks, []byte(key)))
			if err != nil {
				return nil, err
			}
			if at != 0 {
				times[key] = time.Unix(0, at).UTC()
			}
		}
		return times, nil
	})
}
