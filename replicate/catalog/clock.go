package catalog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"sort"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

// Every change has a time that is the same on all nodes, and later than that of the previous
// change. So a reader can resume from a time without missing or repeating a change.
//
// Apply reads no clock. Instead, the leader begins an entry with a [ClockCommand], and each
// following change takes the next microsecond. If the leader's clock is behind the catalog's,
// times advance by one microsecond per change until it catches up. The order stays correct
// meanwhile, and the status reports the difference. A time beyond maxClock is ignored.
//
// A change from feature level 1 has no stored time. Its time is its seq in microseconds since
// 1970, which precedes all stored times and needs no rewriting.
const maxClock = 7258118400e6 // microseconds since 1970: the year 2200

// ClockCommand advances the catalog's clock: all further changes are later than At.
type ClockCommand struct {
	At int64 // microseconds since 1970
}

func (ClockCommand) kind() byte { return kindClock }

func (c ClockCommand) encode(b []byte) ([]byte, error) {
	if c.At < 0 {
		return nil, errors.New("time before 1970")
	}
	return binary.AppendUvarint(b, uint64(c.At)), nil
}

func (s Tx) applyClock(c ClockCommand) (Result, error) {
	if s.Level() < fullLevel {
		return refused("the time of a change needs feature level %d", fullLevel), nil
	}
	if c.At > maxClock {
		return refused("the leader's clock shows %s", time.UnixMicro(c.At).UTC().Format(time.RFC3339)), nil
	}

	now, err := s.clock()
	if err != nil || c.At <= now {
		return Result{}, err
	}
	return Result{}, s.setClock(c.At)
}

// NeedsClock reports whether the encoded command must be preceded by a [ClockCommand] in its Raft
// entry. This includes [LevelCommand], because the tree heads that follow it may need timestamps.
func (s Tx) NeedsClock(cmd []byte) bool {
	switch cmd[0] {
	case kindLevel, kindRemoval, kindDrop, kindRequested, kindPolicy, kindOwnHead, kindRetire, kindDecide:
		return true
	}
	return IsPublication(cmd) || cmd[0] == kindHead && s.Level() >= privateLevel
}

// EncodeClock returns an encoded ClockCommand for the given time. It returns nil if the feature
// level is too low or the time is out of range.
func (s Tx) EncodeClock(now time.Time) (cmd []byte, err error) {
	at := now.UnixMicro()
	if s.Level() < fullLevel || at < 0 || at > maxClock {
		return nil, nil
	}
	return AppendCommand(nil, ClockCommand{at})
}

// clock returns the catalog's time. All changes so far are at or before it, and all future changes
// will be after it.
func (s Tx) clock() (int64, error) {
	v := s.bucket(bucketConfig).Get(keyClock)
	// The clock has never been set. Changes without a timestamp use their seq as their time, so
	// return the latest seq.
	if v == nil {
		tree, err := s.merkle()
		return tree.size - 1, err
	}

	if !isValidClockRow(v) {
		return 0, damaged(errors.New("malformed"), "catalog row cfg %q = %x", keyClock, v)
	}
	at, _ := binary.Uvarint(v)
	return int64(at), nil
}

func (s Tx) setClock(at int64) error {
	return s.bucket(bucketConfig).Put(keyClock, binary.AppendUvarint(nil, uint64(at)))
}

func isValidClockRow(v []byte) bool {
	at, n := binary.Uvarint(v)
	return n == len(v) && n == uvarintLen(at) && at <= math.MaxInt64
}

// stamp advances the clock and returns the new time, encoded for leaf.stamp. At feature level 1, it
// returns nil.
func (s Tx) stamp() ([]byte, error) {
	if s.Level() < fullLevel {
		return nil, nil
	}
	now, err := s.clock()
	if err != nil {
		return nil, err
	}
	return append([]byte{0}, bigEndian(now+1)...), s.setClock(now + 1)
}

// leaf is a row of bucketLeaves: one change of a manifest.
type leaf struct {
	seq  int64
	hash tlog.Hash
	// key is the manifest's path@version. Like stamp, it is only valid during the transaction.
	key []byte
	// stamp is the time of the change, encoded as a zero byte followed by eight bytes of
	// microseconds since 1970. It is empty for changes made at feature level 1.
	stamp []byte
}

const stampLen = 1 + 8

func parseLeaf(k, v []byte) (l leaf, err error) {
	if l.seq, err = leafSeq(k); err != nil {
		return l, err
	}
	if len(v) < tlog.HashSize {
		return l, errors.New("malformed")
	}

	l.hash, l.key = tlog.Hash(v[:tlog.HashSize]), v[tlog.HashSize:]
	if i := bytes.IndexByte(l.key, 0); i >= 0 { // paths and versions contain no byte 0
		l.key, l.stamp = l.key[:i], l.key[i:]
		if len(l.stamp) != stampLen || l.at() < 0 {
			return l, errors.New("malformed time")
		}
	}
	return l, nil
}

// leaf returns leaf seq, which must exist.
func (s Tx) leaf(seq int64) (leaf, error) {
	k := bigEndian(seq)
	l, err := parseLeaf(k, s.bucket(bucketLeaves).Get(k))
	if err != nil {
		return l, damaged(err, "catalog row s %x", k)
	}
	return l, nil
}

// leafHash returns the hash of an encoded manifest and its time.
func leafHash(manifest, stamp []byte) tlog.Hash {
	return tlog.RecordHash(slices.Concat(manifest, stamp))
}

// at returns the time of the change in microseconds since 1970.
func (l leaf) at() int64 {
	if len(l.stamp) == 0 {
		return l.seq
	}
	return fromBigEndian(l.stamp[1:])
}

// follows returns an error unless l has a later timestamp than the preceding leaf.
func (l leaf) follows(before leaf) error {
	switch {
	case len(l.stamp) == 0 && len(before.stamp) > 0:
		return fmt.Errorf("it has no time, and leaf %d has one", before.seq)
	case l.at() <= before.at():
		return fmt.Errorf("its time, %d µs, is not after that of leaf %d, %d µs", l.at(), before.seq, before.at())
	}
	return nil
}

// TimeAt returns the time of leaf seq, even if it is superseded. An error matches [fs.ErrNotExist]
// if there is no such leaf.
func (c *Reader) TimeAt(ctx context.Context, seq int64) (t time.Time, err error) {
	err = c.Read(ctx, func(s Tx) error {
		if seq < 0 || s.get(bucketLeaves, bigEndian(seq)) == nil {
			return fmt.Errorf("leaf %d: %w", seq, fs.ErrNotExist)
		}
		l, err := s.leaf(seq)
		if err == nil {
			t = time.UnixMicro(l.at()).UTC()
		}
		return err
	})
	return t, err
}

// SeqAt returns the seq of the first change made at or after time t. If there is none, it returns
// the seq that the next change will get.
func (c *Reader) SeqAt(ctx context.Context, t time.Time) (seq int64, err error) {
	err = c.Read(ctx, func(s Tx) error {
		tree, err := s.merkle()
		if err != nil {
			return err
		}

		var bad error
		seq = int64(sort.Search(int(tree.size), func(i int) bool {
			l, err := s.leaf(int64(i))
			bad = cmp.Or(bad, err)
			return !time.UnixMicro(l.at()).Before(t)
		}))
		return bad
	})
	return seq, err
}

// Clock returns the catalog's current time. This node has applied every change up to that time.
func (c *Reader) Clock(ctx context.Context) (t time.Time, err error) {
	err = c.Read(ctx, func(s Tx) error {
		at, err := s.clock()
		t = time.UnixMicro(max(at, 0)).UTC()
		return err
	})
	return t, err
}
