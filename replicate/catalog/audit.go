package catalog

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Audit is an entry in the audit log. It records an action, such as a recovery or a removal, along
// with who performed it and why.
type Audit struct {
	// Number is the entry's position in the audit log, starting at 1. It is 0 until the entry is
	// stored. Entries are never renumbered. A restore or a recovery leaves a gap.
	Number int64     `json:"number"`
	Time   time.Time `json:"time"`   // according to the cluster time
	Actor  string    `json:"actor"`  // such as root@host1
	Action string    `json:"action"` // such as recover
	// Reason explains why the action was taken. It may also identify what the action applied to.
	Reason string `json:"reason"`
}

// maxAuditField is the maximum length of [Audit.Actor] and [Audit.Action], in bytes.
const maxAuditField = 255

// MaxAuditReason is the maximum length of [Audit.Reason], in bytes.
const MaxAuditReason = 2 << 10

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
			return artifact.Rejected("the %s %.100q of an audit is empty, has more than %d bytes, or cannot be printed in one line",
				f.name, f.text, f.most)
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

// auditsAt returns the entries with exactly the time t. They show whether a command is a retry.
func (tx Tx) auditsAt(t time.Time) ([]Audit, error) {
	if tx.Level() >= auditLevel {
		return auditLog{tx.rows}.at(t)
	}
	all, err := tx.oldAudits()
	return slices.DeleteFunc(all, func(a Audit) bool { return !a.Time.Equal(t) }), err
}

// applyAudit appends an entry to the audit log. It does nothing if an identical entry exists,
// because the same command may be submitted more than once.
func (tx Tx) applyAudit(a Audit) (Result, error) { return tx.applyAuditWith(a, Facts{}) }

func (tx Tx) applyAuditWith(a Audit, facts Facts) (Result, error) {
	if err := a.Check(); err != nil {
		return Result{Err: err}, nil
	}
	value, err := appendAudit(nil, a)
	if err != nil {
		return Result{Err: fmt.Errorf("%w: %w", err, ErrInvalid)}, nil
	}

	sameTime, err := tx.auditsAt(a.Time)
	same := func(b Audit) bool { return b.Actor == a.Actor && b.Action == a.Action && b.Reason == a.Reason }
	if err != nil || slices.ContainsFunc(sameTime, same) {
		return Result{}, err
	}

	if tx.Level() < auditLevel {
		return Result{}, tx.appendOldAudit(a.Action, value)
	}
	return Result{}, auditLog{tx.rows}.append(a, facts)
}

// AuditCommand appends an entry to the audit log. The proposer supplies the time, because Apply
// must be deterministic and cannot read the clock.
type AuditCommand struct{ Audit }

func (AuditCommand) kind() byte { return kindAudit }

// apply looks for facts in the sentence, because the entry may come from an older CLI, or from a
// node that has not seen the feature level rise yet.
func (c AuditCommand) apply(tx Tx) (Result, error) {
	return tx.applyAuditWith(c.Audit, OldFacts(c.Audit))
}

func (c AuditCommand) encode(b []byte) ([]byte, error) { return appendAudit(b, c.Audit) }

func decodeAuditCommand(d *codec.Decoder) Command { return AuditCommand{decodeAudit(d)} }

// lastOf returns the last entry, or a zero Audit if there is none.
func lastOf(all []Audit) Audit {
	if len(all) == 0 {
		return Audit{}
	}
	return all[len(all)-1]
}

// LastAudit returns the newest entry that f matches, or a zero Audit if there is none.
func (c *Reader) LastAudit(ctx context.Context, f AuditFilter) (Audit, error) {
	f.Limit = 1
	page, err := c.SearchAudits(ctx, f)
	return lastOf(page), err
}

// PointWithAudit returns the result of [Reader.Point] and the newest entry from one transaction, so
// that both describe the same state.
func (c *Reader) PointWithAudit(ctx context.Context) (p Point, last Audit, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		if p, err = tx.Point(); err != nil {
			return err
		}
		page, err := tx.searchAudits(ctx, AuditFilter{Limit: 1})
		last = lastOf(page)
		return err
	})
	return p, last, err
}

// AuditSummary describes the audit log without its entries.
type AuditSummary struct {
	Last int64 // the number of the newest entry
	// Unknown is the number up to which entries were deleted before their actions were counted.
	Unknown int64
	Actions []ActionCount // sorted by action
}

// ActionCount describes the entries with one action.
type ActionCount struct {
	Action string
	Stored int64 // how many entries the log holds
	Last   int64 // the number of the newest entry, even if that has expired
}

// AuditSummary returns the summary of the audit log.
func (c *Reader) AuditSummary(ctx context.Context) (AuditSummary, error) {
	return query(ctx, c, func(tx Tx) (sum AuditSummary, err error) {
		if tx.Level() < auditLevel {
			all, err := tx.oldAudits()
			return summarizeOld(all), err
		}

		for key, value := range withPrefix(tx.bucket(bucketAuditIndex), []byte{indexCount}) {
			stored, last, err := parsePair(key, value)
			if err != nil {
				return AuditSummary{}, err
			}
			sum.Actions = append(sum.Actions, ActionCount{Action: string(key[1:]), Stored: stored, Last: last})
		}
		sum.Last, sum.Unknown, err = auditLog{tx.rows}.ends()
		return sum, err
	})
}
