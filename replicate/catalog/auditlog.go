package catalog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/base/codec"
)

// auditLog stores the audit log from auditLevel on. The entries are in bucketAudit. With the rows
// of bucketAuditIndex, no write and no search by time, actor or action reads the whole log.
type auditLog struct{ rows }

// The first byte of a key in bucketAuditIndex.
const (
	// Actor hash, action, 0, number → byte 1. Each entry is listed under its actor, and under "".
	indexByAction = 'a'
	// Time, number → byte 1. It finds retried commands and expired entries.
	indexByTime = 't'
	// Number/auditSpan → earliest and latest time of these entries. Times come from many clocks, so
	// they need not rise with the numbers.
	indexSpan = 's'
	// Action → number of stored entries, number of the last entry.
	indexCount = 'c'
	// One row → [AuditSummary.Last], [AuditSummary.Unknown].
	indexEnds = 'e'
)

// auditSpan is how many consecutive entries share a row of indexSpan.
const auditSpan = 128

// actorPrefix returns the start of an actor's keys. It depends only on the last word, so that a
// search for "ci" finds "token ci".
func actorPrefix(actor string) []byte {
	word := lowerASCII(actor[strings.LastIndexByte(actor, ' ')+1:])
	return binary.BigEndian.AppendUint32([]byte{indexByAction}, checksum(nil, []byte(word)))
}

// lowerASCII avoids the tables of package unicode, which change with Go releases.
func lowerASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, s)
}

func actionPrefix(actor, action string) []byte { return append(actorPrefix(actor), action+"\x00"...) }
func timePrefix(t time.Time) []byte            { return numberedKey([]byte{indexByTime}, t.UnixNano()) }
func spanKey(number int64) []byte              { return numberedKey([]byte{indexSpan}, number/auditSpan) }
func countKey(action string) []byte            { return append([]byte{indexCount}, action...) }

func numberedKey(prefix []byte, n int64) []byte { return slices.Concat(prefix, bigEndian(n)) }

// numberInKey returns the number at the end of a key, or 0 if the key is too short.
func numberInKey(key []byte) int64 {
	if len(key) < 8 {
		return 0
	}
	return fromBigEndian(key[len(key)-8:])
}

// indexKeys returns the keys that lead to the entry.
func (a Audit) indexKeys() [][]byte {
	return [][]byte{
		numberedKey(actionPrefix("", a.Action), a.Number),
		numberedKey(actionPrefix(a.Actor, a.Action), a.Number),
		numberedKey(timePrefix(a.Time), a.Number),
	}
}

func parsePair(key, value []byte) (a, b int64, err error) {
	d := verifyChecksum(key, value)
	a, b = d.Int(), d.Int()
	if err := d.End(); err != nil {
		return 0, 0, damaged(err, "row %q of the audit log's index", key)
	}
	return a, b, nil
}

// pair reads an index row with two numbers. If the row is missing, both are 0.
func (s auditLog) pair(key []byte) (a, b int64, err error) {
	if value := s.get(bucketAuditIndex, key); value != nil {
		return parsePair(key, value)
	}
	return 0, 0, nil
}

func (s auditLog) putPair(key []byte, a, b int64) error {
	return s.bucket(bucketAuditIndex).Put(key, appendChecksum(key, appendInts(nil, a, b)))
}

func (s auditLog) ends() (last, unknown int64, err error) {
	key := []byte{indexEnds}
	return parsePair(key, s.get(bucketAuditIndex, key))
}

// entry reads an entry that must exist.
func (s auditLog) entry(number int64) (Audit, error) {
	key := bigEndian(number)
	d := verifyChecksum(key, s.get(bucketAudit, key))
	a := decodeAudit(&d)
	if err := d.End(); err != nil {
		return Audit{}, damaged(err, "entry %d of the audit log", number)
	}

	a.Number = number
	return a, nil
}

// at returns the entries with exactly the time t.
func (s auditLog) at(t time.Time) (all []Audit, err error) {
	for key := range withPrefix(s.bucket(bucketAuditIndex), timePrefix(t)) {
		a, err := s.entry(numberInKey(key))
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	return all, nil
}

// append gives a the next number and stores it. At the limit, it drops the action's oldest entry.
func (s auditLog) append(a Audit, facts Facts) error {
	last, unknown, endsErr := s.ends()
	count, _, countErr := s.pair(countKey(a.Action))
	if err := errors.Join(endsErr, countErr); err != nil {
		return err
	}

	if count >= AuditLimit(a.Action) {
		oldest, _ := s.bucket(bucketAuditIndex).Cursor().Seek(actionPrefix("", a.Action))
		if err := s.delete(numberInKey(oldest)); err != nil {
			return err
		}
	}

	a.Number = last + 1
	return errors.Join(s.put(a, facts), s.putPair([]byte{indexEnds}, a.Number, unknown))
}

// put stores an entry whose number is above those of all others.
func (s auditLog) put(a Audit, facts Facts) error {
	value, encodeErr := appendAudit(nil, a)
	count, _, countErr := s.pair(countKey(a.Action))
	earliest, latest, spanErr := s.pair(spanKey(a.Number))
	if err := errors.Join(encodeErr, countErr, spanErr); err != nil {
		return err
	}

	// Most keys are added at the end of a range, where half-empty pages would never fill.
	entries, index := s.bucket(bucketAudit), s.bucket(bucketAuditIndex)
	entries.FillPercent, index.FillPercent = 1, 0.9
	for _, key := range a.indexKeys() {
		if err := index.Put(key, []byte{rowFormat}); err != nil {
			return err
		}
	}

	key, at := bigEndian(a.Number), a.Time.UnixNano()
	return errors.Join(
		entries.Put(key, appendChecksum(key, value)),
		s.putPair(countKey(a.Action), count+1, a.Number),
		s.putPair(spanKey(a.Number), min(cmp.Or(earliest, at), at), max(latest, at)),
		s.putFacts(a, facts),
	)
}

// delete deletes an entry, but not its facts.
func (s auditLog) delete(number int64) error {
	a, err := s.entry(number)
	if err != nil {
		return err
	}
	count, last, err := s.pair(countKey(a.Action))
	if err != nil {
		return err
	}

	entries, index := s.bucket(bucketAudit), s.bucket(bucketAuditIndex)
	err = errors.Join(entries.Delete(bigEndian(number)), s.putPair(countKey(a.Action), count-1, last))
	for _, key := range a.indexKeys() {
		err = errors.Join(err, index.Delete(key))
	}

	first := number - number%auditSpan
	if key, _ := entries.Cursor().Seek(bigEndian(first)); key == nil || numberInKey(key) >= first+auditSpan {
		err = errors.Join(err, index.Delete(spanKey(number)))
	}
	return err
}

const (
	// auditsAlwaysKept is how many of the newest entries never expire. Backups are compared by them.
	auditsAlwaysKept = 1000
	// auditsPerExpiry bounds the work of one [ExpireAuditsCommand].
	auditsPerExpiry = 2000
)

// ExpireAuditsCommand deletes a batch of the audit log's oldest entries.
type ExpireAuditsCommand struct {
	Before time.Time // entries from this time on stay
}

func (ExpireAuditsCommand) kind() byte { return kindExpireAudits }

func (c ExpireAuditsCommand) encode(b []byte) ([]byte, error) {
	if !isEncodable(c.Before) {
		return nil, fmt.Errorf("expiry of audit entries before %v: time out of range", c.Before)
	}
	return appendInts(b, c.Before.UnixNano()), nil
}

func decodeExpireAudits(d *codec.Decoder) ExpireAuditsCommand {
	return ExpireAuditsCommand{Before: time.Unix(0, d.Int()).UTC()}
}

func (c ExpireAuditsCommand) apply(tx Tx) (Result, error) {
	s := auditLog{tx.rows}
	numbers, err := s.expired(c.Before)
	for _, number := range numbers {
		if err := s.delete(number); err != nil {
			return Result{}, err
		}
	}
	return Result{}, err
}

// ExpiredAudits returns how many entries an [ExpireAuditsCommand] would delete.
func (c *Reader) ExpiredAudits(ctx context.Context, before time.Time) (int, error) {
	return query(ctx, c, func(tx Tx) (int, error) {
		if tx.Level() < auditLevel || !isEncodable(before) {
			return 0, nil
		}
		numbers, err := auditLog{tx.rows}.expired(before)
		return len(numbers), err
	})
}

func (s auditLog) expired(before time.Time) (numbers []int64, err error) {
	last, _, err := s.ends()
	if err != nil {
		return nil, err
	}

	end := timePrefix(before)
	for key := range withPrefix(s.bucket(bucketAuditIndex), []byte{indexByTime}) {
		if bytes.Compare(key, end) >= 0 || len(numbers) == auditsPerExpiry {
			break
		}
		if number := numberInKey(key); number <= last-auditsAlwaysKept {
			numbers = append(numbers, number)
		}
	}
	return numbers, nil
}
