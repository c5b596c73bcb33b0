package catalog

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/codec"
	"modmirror/mirror/base/printable"
)

// Limits on waiver requests.
const (
	MaxWaiverReason = 500 // bytes
	MaxWaiverRules  = 50  // maximum number of rules per request

	maxOpenPerOwner = 10
	maxOpenWaivers  = 500
	// Once maxWaivers requests are stored, approved and declined ones are deleted early to make
	// room.
	maxWaivers = 2000
	// waiverRetention is how long a request stays after it was made or declined or, if it was
	// approved, after its waiver expires.
	waiverRetention = 30 * 24 * time.Hour
)

// Waiver is a request to allow a version that the policy refuses, together with the admin's
// decision. It has no effect by itself. Approving it commits a new policy that includes the
// exception.
type Waiver struct {
	ID     string // 8 hexadecimal digits
	Module module.Version
	// Rules lists the policy rules that refused the version, using the same names as the "rule" key
	// of a waiver in the policy.
	Rules  []string
	Owner  string
	Reason string
	Asked  time.Time

	Decision // zero while the request is open
}

// Decision is an admin's response to a waiver request. Its times, like [Waiver.Asked], have a
// resolution of one second.
type Decision struct {
	By string
	// Answer is the admin's explanation. It is required when a request is declined.
	Answer  string
	Decided time.Time
	Until   time.Time // when the waiver expires; zero if the request was declined
}

// IsOpen reports whether w is still awaiting an admin's decision.
func (w Waiver) IsOpen() bool { return w.Decided.IsZero() }

// keptUntil returns the time after which w is no longer listed and may be deleted.
func (w Waiver) keptUntil() time.Time {
	return cmp.Or(w.Until, w.Decided, w.Asked).Add(waiverRetention)
}

// Check returns an error if w is malformed.
func (w Waiver) Check() error {
	const (
		idLen        = 8
		maxModuleLen = 1000
		maxRuleLen   = 100
	)

	isLine := func(s string, maxLen int) bool { return s != "" && len(s) <= maxLen && isPlain(s) }
	m := w.Module
	declined := !w.IsOpen() && w.Until.IsZero()
	badAnswer := (w.Answer != "" || declined) && !isLine(w.Answer, MaxWaiverReason)

	switch {
	case len(w.ID) != idLen || strings.Trim(w.ID, "0123456789abcdef") != "" || w.Asked.IsZero():
		return errors.New("the id or the time is malformed")
	case len(moduleKey(m)) > maxModuleLen || m.Version == "" || module.CanonicalVersion(m.Version) != m.Version:
		return fmt.Errorf("%.200q is too long, or not an exact version", m)
	case len(w.Rules) == 0 || slices.ContainsFunc(w.Rules, func(r string) bool { return !isLine(r, maxRuleLen) }):
		return errors.New("the rules are missing or malformed")
	case !isLine(w.Owner, maxAuditField) || !w.IsOpen() && !isLine(w.By, maxAuditField):
		return fmt.Errorf("a name must be one line of 1 to %d bytes", maxAuditField)
	case len(w.Reason) > MaxWaiverReason:
		return reasonTooLong(w.Reason, MaxWaiverReason)
	case len(w.Answer) > MaxWaiverReason:
		return reasonTooLong(w.Answer, MaxWaiverReason)
	case !isLine(w.Reason, MaxWaiverReason) || badAnswer:
		return fmt.Errorf("the reason must be plain text of 1 to %d bytes", MaxWaiverReason)
	}
	return module.Check(m.Path, m.Version)
}

// reasonTooLong says how much of a reason fits, because people count characters and not bytes.
func reasonTooLong(reason string, maxBytes int) error {
	fits := utf8.RuneCountInString(strings.ToValidUTF8(reason[:maxBytes], ""))
	return fmt.Errorf("the reason is too long; shorten it from %d to %d characters, which are at most %d bytes",
		utf8.RuneCountInString(reason), fits, maxBytes)
}

// AskCommand adds an open waiver request and deletes expired ones. It is not audited, because any
// user with a token can trigger it, and could otherwise push older entries out of the audit log.
type AskCommand struct{ Waiver }

// DecideCommand approves or declines a waiver request and records the decision in the audit log. An
// approval also installs Policy. If that fails, the whole command has no effect.
type DecideCommand struct {
	ID string
	Decision
	Policy PolicyCommand // the updated policy; unset if the request is declined
}

func (AskCommand) kind() byte    { return kindAsk }
func (DecideCommand) kind() byte { return kindDecide }

func (c AskCommand) apply(tx Tx) (Result, error)    { return waivers{tx}.applyAsk(c) }
func (c DecideCommand) apply(tx Tx) (Result, error) { return waivers{tx}.applyDecide(c) }

func (c AskCommand) encode(b []byte) ([]byte, error) {
	if len(c.Rules) > MaxWaiverRules {
		return nil, errors.New("too many rules")
	}
	return appendRequest(b, c.Waiver), nil
}

func decodeAskCommand(d *codec.Decoder) Command { return AskCommand{decodeRequest(d)} }

func (c DecideCommand) encode(b []byte) ([]byte, error) {
	return c.Policy.encode(appendDecision(codec.AppendString(b, c.ID), c.Decision))
}

func decodeDecideCommand(d *codec.Decoder) Command {
	return DecideCommand{ID: d.Text(), Decision: decodeDecision(d), Policy: decodePolicy(d)}
}

func appendRequest(b []byte, w Waiver) []byte {
	b = appendStrings(appendModule(codec.AppendString(b, w.ID), w.Module), w.Rules)
	b = codec.AppendString(b, w.Owner)
	b = codec.AppendString(b, w.Reason)
	return appendSeconds(b, w.Asked)
}

func decodeRequest(d *codec.Decoder) Waiver {
	return Waiver{
		ID:     d.Text(),
		Module: decodeModule(d),
		Rules:  decodeStrings(d, MaxWaiverRules, "rules"),
		Owner:  d.Text(),
		Reason: d.Text(),
		Asked:  decodeSeconds(d),
	}
}

func appendDecision(b []byte, c Decision) []byte {
	b = codec.AppendString(b, c.By)
	b = codec.AppendString(b, c.Answer)
	b = appendSeconds(b, c.Decided)
	return appendSeconds(b, c.Until)
}

func decodeDecision(d *codec.Decoder) Decision {
	return Decision{By: d.Text(), Answer: d.Text(), Decided: decodeSeconds(d), Until: decodeSeconds(d)}
}

// appendSeconds appends t as a Unix time in seconds, or 0 for the zero time.
func appendSeconds(b []byte, t time.Time) []byte {
	return binary.AppendUvarint(b, uint64(max(t.Unix(), 0)))
}

func decodeSeconds(d *codec.Decoder) time.Time {
	s := d.Int()
	if s > maxClock/1e6 {
		d.Fail("time out of range")
	}
	if s == 0 {
		return time.Time{}
	}
	return time.Unix(s, 0).UTC()
}

// parseWaiver parses a row of bucketWaivers. The row includes a hash, so that an admin cannot end
// up approving a corrupted module path.
func parseWaiver(key, value []byte) (Waiver, error) {
	d := codec.Decoder{Rest: value}
	want := d.Take(sha256.Size)
	sum := sha256.Sum256(d.Rest)
	w := decodeRequest(&d)
	w.Decision = decodeDecision(&d)

	if !bytes.Equal(sum[:], want) || string(key) != w.ID {
		d.Fail("wrong hash or id")
	}
	if err := d.End(); err != nil {
		return Waiver{}, damaged(err, "waiver request %q", key)
	}
	return w, nil
}

// waivers applies the commands about waiver requests.
type waivers struct{ tx Tx }

func (s waivers) all() (all []Waiver, err error) {
	if s.tx.Level() < peopleLevel {
		return nil, nil
	}

	for k, v := range withPrefix(s.tx.bucket(bucketWaivers), nil) {
		w, err := parseWaiver(k, v)
		if err != nil {
			return nil, err
		}
		all = append(all, w)
	}
	return all, nil
}

func (s waivers) put(w Waiver) error {
	row := appendDecision(appendRequest(nil, w), w.Decision)
	sum := sha256.Sum256(row)
	return s.tx.bucket(bucketWaivers).Put([]byte(w.ID), append(sum[:], row...))
}

func (s waivers) applyAsk(c AskCommand) (Result, error) {
	if err := c.Check(); err != nil {
		return rejected("request for a waiver: %v", err), nil
	}

	all, err := s.all()
	if err != nil {
		return Result{}, err
	}
	// Sort by expiry, so that any requests deleted to make room are those that would expire first.
	slices.SortStableFunc(all, func(a, b Waiver) int { return a.keptUntil().Compare(b.keptUntil()) })

	var toDelete []string
	var openTotal, openByOwner int
	for _, w := range all {
		expired := !c.Asked.Before(w.keptUntil())
		atLimit := len(all)-len(toDelete) >= maxWaivers
		switch {
		case w.ID == c.ID:
			// This request is already stored, so the command is a retry.
			return Result{}, nil
		case expired || atLimit && !w.IsOpen():
			toDelete = append(toDelete, w.ID)
		case w.IsOpen() && w.Owner == c.Owner && w.Module == c.Module:
			// The user already has an open request for this version, for example after submitting
			// the form twice.
			return Result{}, nil
		case w.IsOpen():
			openTotal++
			if w.Owner == c.Owner {
				openByOwner++
			}
		}
	}

	if openByOwner >= maxOpenPerOwner {
		return rejected("you have %d open requests; wait until an admin decides on one", openByOwner), nil
	}
	if openTotal >= maxOpenWaivers {
		return rejected("the mirror has %d open requests; ask an admin to decide on some", openTotal), nil
	}

	for _, id := range toDelete {
		if err := s.tx.bucket(bucketWaivers).Delete([]byte(id)); err != nil {
			return Result{}, err
		}
	}
	return Result{}, s.put(c.Waiver)
}

func (s waivers) applyDecide(c DecideCommand) (res Result, err error) {
	row := s.tx.get(bucketWaivers, []byte(c.ID))
	if row == nil {
		return rejected("there is no request %.20q", c.ID), nil
	}
	w, err := parseWaiver([]byte(c.ID), row)
	// If this decision is already stored, the command is a retry and there is nothing to do.
	if err != nil || w.Decision == c.Decision {
		return res, err
	}
	if !w.IsOpen() {
		return rejected("%s has already decided on request %s", w.By, w.ID), nil
	}

	w.Decision = c.Decision
	entry := Audit{Time: c.Decided, Actor: c.By, Action: ActionWaiverDecline}
	entry.Reason = fmt.Sprintf("request %s of %s for %s", w.ID, w.Owner, w.Module)
	if !c.Until.IsZero() {
		entry.Action = ActionWaiverApprove
		entry.Reason += fmt.Sprintf(" until %s, policy %d", c.Until.UTC().Format(time.RFC3339), c.Policy.Version)
	}
	entry.Reason = printable.Truncate(entry.Reason+": "+cmp.Or(c.Answer, w.Reason), MaxAuditReason)
	if err := cmp.Or(w.Check(), entry.Check()); err != nil || w.IsOpen() {
		return rejected("decision on a waiver: %v", cmp.Or(err, errors.New("it has no time"))), nil
	}

	if !c.Until.IsZero() {
		res, err = s.tx.retention().applyPolicy(c.Policy)
		if err != nil || res.Err != nil {
			return res, err
		}
	}
	// The Result can be ignored, because the audit entry was validated above and cannot be refused.
	if _, err := s.tx.applyAudit(entry); err != nil {
		return res, err
	}
	return res, s.put(w)
}

// Waivers returns the waiver requests, newest first. A request is listed until 30 days after it was
// made (if it is open), after it was declined, or after the approved waiver expired.
func (r Policies) Waivers(ctx context.Context, now time.Time) ([]Waiver, error) {
	all, err := query(ctx, r.reader, func(tx Tx) ([]Waiver, error) { return waivers{tx}.all() })
	all = slices.DeleteFunc(all, func(w Waiver) bool { return !now.Before(w.keptUntil()) })
	slices.SortStableFunc(all, func(a, b Waiver) int { return b.Asked.Compare(a.Asked) })
	return all, err
}
