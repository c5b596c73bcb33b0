package continuous

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

const (
	markerName  = "modmirror-continuous"
	logPrefix   = "log/"
	basePrefix  = "catalog/"
	numberWidth = 20

	// Segments and the marker object share one layout: a line with magic and format, a line of
	// JSON, a body, and the SHA-256 of everything before it.
	magic  = "modmirror continuous backup "
	format = "1"

	segmentBytes = 4 << 20  // a segment is full once its entries reach this total size
	maxSegment   = 32 << 20 // the size of the largest segment that a reader accepts
)

// A segment is an object holding the Raft log entries Prev+1 through Last. Each entry is encoded as
// its term (uvarint), type (byte), time in microseconds since 1970 (uvarint) and data (string).
type segment struct {
	Number  int64             `json:"number"`
	Cluster string            `json:"cluster"`
	Time    time.Time         `json:"time"` // in whole seconds; always later than the previous segment
	Prev    uint64            `json:"prev"`
	Last    uint64            `json:"last"`
	LastSum string            `json:"lastSum,omitempty"` // entrySum of the last entry, or "" if unknown
	Point   *catalog.Point    `json:"point,omitempty"`   // catalog state after the last entry, or nil if unknown
	Audit   *AuditFingerprint `json:"audit,omitempty"`   // newest audit entry in that state, or nil if unknown
	Base    base              `json:"base"`
	Weight  int64             `json:"weight"` // the total size of the segments since Base; see minWeight

	entries []catalog.Entry
}

// A base is a copy of the whole catalog.
type base struct {
	Name string    `json:"name"`
	Time time.Time `json:"time"`
	Size int64     `json:"size"` // the size before compression
	// Index is the index of the last Raft entry included in the base.
	Index uint64 `json:"index"`
	After int64  `json:"after"` // replay on top of this base starts with segment After+1
}

// A marker is the content of the marker object, which points to a recent segment. It saves readers
// from listing all segments, and lets them detect that the newest ones are missing.
type marker struct {
	Cluster string `json:"cluster"`
	Segment int64  `json:"segment"`
}

func segmentName(number int64) string { return fmt.Sprintf("%s%0*d", logPrefix, numberWidth, number) }

// parseNumber parses the number in the object name of a segment or a [base] (a copy of the
// catalog).
func parseNumber(digits string) (n int64, ok bool) {
	u, err := strconv.ParseUint(digits, 10, 62)
	return int64(u), err == nil && len(digits) == numberWidth
}

// entrySum returns a fingerprint of a Raft entry. It reveals whether two clusters with a common
// history have committed different entries at the same index.
func entrySum(e catalog.Entry) string { return fmt.Sprintf("%d-%.16x", e.Term, sha256.Sum256(e.Data)) }

// seal encodes a [segment] or a [marker], and appends a checksum.
func seal(header any, body []byte) ([]byte, error) {
	line, err := json.Marshal(header)
	if err != nil {
		return nil, err
	}
	b := append(fmt.Appendf(nil, "%s%s\n%s\n", magic, format, line), body...)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...), nil
}

// readSealed downloads, verifies and decodes an object that was encoded by [seal].
func readSealed(ctx context.Context, store bucket.Store, name string, header any) (body []byte, err error) {
	b, err := bucket.Read(ctx, store, name, maxSegment)
	if err != nil {
		return nil, err
	}

	end := len(b) - sha256.Size
	if end < 0 || sha256.Sum256(b[:end]) != [sha256.Size]byte(b[end:]) {
		return nil, damaged(store, name, "its checksum does not match")
	}

	first, rest, _ := bytes.Cut(b[:end], []byte("\n"))
	if string(first) != magic+format {
		return nil, fmt.Errorf("%s/%s has the format %.40q: %w", store, name, first, catalog.ErrNewer)
	}
	line, body, _ := bytes.Cut(rest, []byte("\n"))
	if err := json.Unmarshal(line, header); err != nil {
		return nil, damaged(store, name, err)
	}
	return body, nil
}

func damaged(store bucket.Store, name string, why any) error {
	return fmt.Errorf("%s/%s: %v: %w", store, name, why, artifact.ErrDamaged)
}

// isLost reports whether err means that an object is missing or damaged, rather than temporarily
// unavailable.
func isLost(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrDamaged)
}

func (s *segment) encode() ([]byte, error) {
	var body []byte
	for _, e := range s.entries {
		body = binary.AppendUvarint(body, e.Term)
		body = append(body, e.Type)
		body = binary.AppendUvarint(body, uint64(max(e.At.UnixMicro(), 0)))
		body = codec.AppendString(body, e.Data)
	}
	return seal(s, body)
}

func readSegment(ctx context.Context, store bucket.Store, number int64) (*segment, error) {
	s, name := new(segment), segmentName(number)
	body, err := readSealed(ctx, store, name, s)
	if err != nil {
		return nil, err
	}

	d := codec.Decoder{Rest: body}
	index := s.Prev
	for len(d.Rest) > 0 && d.Err == nil {
		index++
		s.entries = append(s.entries, catalog.Entry{
			Index: index,
			Term:  uint64(d.Int()),
			Type:  d.Byte(),
			At:    time.UnixMicro(d.Int()).UTC(),
			Data:  d.Bytes(),
		})
	}

	validBody := d.Err == nil && index == s.Last
	validHeader := s.Number == number && s.Cluster != ""
	validBase := 0 <= s.Base.After && s.Base.After < number &&
		s.Base.Index <= s.Last && strings.HasPrefix(s.Base.Name, basePrefix)
	if !validBody || !validHeader || !validBase {
		return nil, damaged(store, name, "it is not a valid segment of this number")
	}
	return s, nil
}
