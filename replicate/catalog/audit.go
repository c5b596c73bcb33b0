package catalog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"modmirror/mirror/base/codec"
)

// Audit is an entry in the audit log. It records an action, such as a recovery or a removal, along
// with who performed it and why.
type Audit struct {
	// Number is the entry's position in the audit log, starting at 1. It is 0 until the entry is
	// stored.
	Number int64     `json:"number"`
	Time   time.Time `json:"time"`   // according to the actor's clock
	Actor  string    `json:"actor"`  // such as root@host1
	Action string    `json:"action"` // such as recover
	// Reason explains why the action was taken. It may also identify what the action applied to.
	Reason string `json:"reason"`
}

// Once the audit log exceeds maxAudits rows, the oldest are deleted. Rows are never renumbered.
const (
	maxAudits      = 1000
	maxSelfService = 100 // limit on self-service rows; see pruneSelfService
	maxAuditField  = 255 // maximum length of Actor and Action, in bytes
)

// MaxAuditReason is the maximum length of [Audit.Reason], in bytes.
const MaxAuditReason = 2 << 10

// auditPrefix is the key prefix of the audit log's entries in bucketConfig. Each row has this form:
//
//	audit/<number, 20 digits>  byte 1, uvarint nanoseconds since 1970, strings actor, action, reason
const auditPrefix = "audit/"

func auditKey(number int64) []byte { return fmt.Appendf(nil, "%s%020d", auditPrefix, number) }

func appendAudit(b []byte, a Audit) ([]byte, error) {
	if !isEncodable(a.Time) {
		return nil, fmt.Errorf("audit of %q at %v: time out of range", a.Action, a.Time)
	}
	b = binary.AppendUvarint(append(b, rowFormat), uint64(a.Time.UnixNano()))
	for _, f := range []string{a.Actor, a.Action, a.Reason} {
		b = codec.AppendString(b, f)
	}
	return b, nil
}

func decodeAudit(d *codec.Decoder) (a Audit) {
	if f := d.Byte(); f != rowFormat {
		d.Fail("format %d of an audit is not known to this version of modmirror", f)
	}
	a.Time = time.Unix(0, d.Int()).UTC()
	a.Actor = d.Text()
	a.Action = d.Text()
	a.Reason = d.Text()
	return a
}

// Check returns an error if a field of a is empty, too long, or unsafe to print on a terminal.
func (a Audit) Check() error {
	fields := []struct {
		name, text string
		most       int
	}{
		{"actor", a.Actor, maxAuditField},
		{"action", a.Action, maxAuditField},
		{"reason", a.Reason, MaxAuditReason},
	}

	for _, f := range fields {
		if f.text == "" || len(f.text) > f.most || !isPlain(f.text) {
			return fmt.Errorf("the %s %.100q of an audit is empty, has more than %d bytes, or cannot be printed in one line: %w",
				f.name, f.text, f.most, ErrInvalid)
		}
	}
	return nil
}

// isPlain reports whether s is one line of UTF-8 without control or bidirectional characters. It
// does not use package unicode, whose tables change with Go releases, because nodes built with
// different releases must accept the same Raft commands.
func isPlain(s string) bool {
	for _, r := range s {
		switch {
		case r == utf8.RuneError,
			r < ' ', r >= 0x7f && r < 0xa0, // control characters
			r == 0x061c,                  // Arabic letter mark
			r >= 0x200b && r <= 0x200f,   // zero-width characters and direction marks
			r >= 0x2028 && r <= 0x202e,   // line separators and direction overrides
			r >= 0x2060 && r <= 0x206f,   // invisible formatting characters
			r == 0xfeff,                  // byte order mark
			r >= 0xe0000 && r <= 0xe007f: // tag characters
			return false
		}
	}
	return true
}

func parseAudit(k, v []byte) (Audit, error) {
	number, err := strconv.ParseInt(string(bytes.TrimPrefix(k, []byte(auditPrefix))), 10, 64)
	if err != nil || number < 1 || !bytes.Equal(auditKey(number), k) {
		return Audit{}, errors.New("malformed number")
	}

	d := codec.Decoder{Rest: v}
	a := decodeAudit(&d)
	if err := d.End(); err != nil {
		return Audit{}, err
	}
	a.Number = number

	reencoded, err := appendAudit(nil, a)
	if err != nil || !bytes.Equal(reencoded, v) {
		return Audit{}, fmt.Errorf("not in canonical form (%v)", err)
	}
	return a, a.Check()
}

// audits returns the entries of the audit log, oldest first.
func (tx Tx) audits() ([]Audit, error) { return configRows(tx.rows, auditPrefix, parseAudit) }

// applyAudit appends an entry to the audit log. It does nothing if an identical entry exists,
// because the same command may be submitted more than once.
func (tx Tx) applyAudit(a Audit) (Result, error) {
	a.Number = 0
	if err := a.Check(); err != nil {
		return Result{Err: err}, nil
	}
	v, err := appendAudit(nil, a)
	if err != nil {
		return Result{Err: fmt.Errorf("%w: %w", err, ErrInvalid)}, nil
	}

	all, err := tx.audits()
	if err != nil {
		return Result{}, err
	}
	b := tx.bucket(bucketConfig)
	var last int64
	for _, have := range all {
		last = have.Number
		if bytes.Equal(b.Get(auditKey(last)), v) {
			return Result{}, nil
		}
	}

	if isSelfService(a) {
		if all, err = tx.pruneSelfService(all); err != nil {
			return Result{}, err
		}
	}
	// If the log is full, delete the oldest entries to make room for the new entry.
	for i := 0; len(all)-i >= maxAudits; i++ {
		if err := b.Delete(auditKey(all[i].Number)); err != nil {
			return Result{}, err
		}
	}

	return Result{}, b.Put(auditKey(last+1), v)
}

// isSelfService reports whether the entry records an action that any signed-in user can trigger.
func isSelfService(a Audit) bool { return a.Action == actionRevokeOwn || a.Action == actionShrink }

// pruneSelfService limits the number of audit entries that ordinary users can trigger, so that they
// cannot push operators' entries out of the log. At the limit, it deletes the oldest such entry. It
// returns the remaining entries.
func (tx Tx) pruneSelfService(all []Audit) ([]Audit, error) {
	n := 0
	for _, a := range all {
		if isSelfService(a) {
			n++
		}
	}
	if n < maxSelfService {
		return all, nil
	}

	i := slices.IndexFunc(all, isSelfService)
	err := tx.bucket(bucketConfig).Delete(auditKey(all[i].Number))
	return slices.Delete(all, i, i+1), err
}

// AuditCommand appends an entry to the audit log. The proposer supplies the time, because Apply
// must be deterministic and cannot read the clock.
type AuditCommand struct{ Audit }

func (AuditCommand) kind() byte { return kindAudit }

func (c AuditCommand) apply(tx Tx) (Result, error) { return tx.applyAudit(c.Audit) }

func (c AuditCommand) encode(b []byte) ([]byte, error) { return appendAudit(b, c.Audit) }

func decodeAuditCommand(d *codec.Decoder) Command { return AuditCommand{decodeAudit(d)} }

// Audits returns the last 1000 entries of the audit log, oldest first.
func (c *Reader) Audits(ctx context.Context) ([]Audit, error) {
	return query(ctx, c, Tx.audits)
}

// PointWithAudits returns the results of [Reader.Point] and [Reader.Audits] from one transaction,
// so that both describe the same state.
func (c *Reader) PointWithAudits(ctx context.Context) (p Point, all []Audit, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		if p, err = tx.Point(); err != nil {
			return err
		}
		all, err = tx.audits()
		return err
	})
	return p, all, err
}
