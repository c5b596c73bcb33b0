package catalog

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
)

// MaxAuditPage is the most entries that one search of the audit log returns.
const MaxAuditPage = 1000

// AuditFilter selects a page of the audit log. A zero field selects all entries.
type AuditFilter struct {
	After, Before int64     // bounds of the number, both exclusive
	Since, Until  time.Time // bounds of the time; Until is exclusive
	Actor         string    // an actor or its last words: "ci" matches "token ci"
	Action        string    // an action or its first words: "token" matches "token add"
	Text          string    // a part of the actor, action, reason or changed policy rules; it has no index

	Limit   int  // at most, and by default, MaxAuditPage
	Forward bool // select the oldest matches, not the newest
}

// PageSize returns the number of entries in a full page.
func (f AuditFilter) PageSize() int { return min(cmp.Or(f.Limit, MaxAuditPage), MaxAuditPage) }

// Select returns the page that f selects from a sorted list. It modifies the list.
func (f AuditFilter) Select(all []Audit) []Audit {
	all = slices.DeleteFunc(all, func(a Audit) bool { return !f.matches(a, "") })
	n := min(len(all), f.PageSize())
	if f.Forward {
		return all[:n]
	}
	return all[len(all)-n:]
}

// matches reports whether f selects a. Text may also be a part of details.
func (f AuditFilter) matches(a Audit, details string) bool {
	if !f.hasNumber(a.Number) || !f.overlaps(a.Time, a.Time) || !f.hasAction(a.Action) {
		return false
	}
	isActor := func(name string) bool { return strings.HasSuffix(lowerASCII(" "+a.Actor), lowerASCII(" "+name)) }
	if f.Actor != "" && !slices.ContainsFunc(spellings(f.Actor), isActor) {
		return false
	}
	return f.Text == "" || Mentions(a.Actor+" "+a.Action+" "+a.Reason+details, f.Text)
}

// Mentions reports whether text contains a search term, ignoring case. The term may name a person as
// the identity provider does, without the escapes of [PersonName].
func Mentions(text, term string) bool {
	text = strings.ToLower(text)
	return slices.ContainsFunc(spellings(term), func(s string) bool { return strings.Contains(text, strings.ToLower(s)) })
}

// spellings returns a search term, and its words as [PersonName] writes them if that differs.
func spellings(term string) []string {
	words := strings.Split(term, " ")
	for i, word := range words {
		words[i] = PersonName(word)
	}
	return slices.Compact([]string{term, strings.Join(words, " ")})
}

func (f AuditFilter) hasNumber(n int64) bool { return n > f.After && (f.Before == 0 || n < f.Before) }

func (f AuditFilter) hasAction(action string) bool {
	return f.Action == "" || strings.HasPrefix(action+" ", lowerASCII(f.Action)+" ")
}

func (f AuditFilter) overlaps(earliest, latest time.Time) bool {
	return !latest.Before(f.Since) && (f.Until.IsZero() || earliest.Before(f.Until))
}

// SearchAudits returns one page of the audit log, oldest entry first.
func (c *Reader) SearchAudits(ctx context.Context, f AuditFilter) ([]Audit, error) {
	return query(ctx, c, func(tx Tx) ([]Audit, error) { return tx.searchAudits(ctx, f) })
}

func (tx Tx) searchAudits(ctx context.Context, f AuditFilter) ([]Audit, error) {
	if tx.Level() < auditLevel {
		all, err := tx.oldAudits()
		return f.Select(all), err
	}

	s := auditSearch{auditLog: auditLog{tx.rows}, policies: tx.retention(), filter: f}
	s.openLists()
	if f.Forward {
		return s.collect(ctx, f.After+1, 1)
	}

	page, err := s.collect(ctx, cmp.Or(f.Before, math.MaxInt64)-1, -1)
	slices.Reverse(page)
	return page, err
}

// auditSearch walks over the numbers of entries in the filter's direction. It skips those that the
// index rules out, in turns by actor and action, and by time. The number 0 means the end.
type auditSearch struct {
	auditLog
	policies retention
	filter   AuditFilter
	lists    []*numberList // together, they have all entries with the filter's actor and action
}

func (s *auditSearch) list(bucket, prefix []byte) *numberList {
	return &numberList{cursor: s.bucket(bucket).Cursor(), prefix: prefix, forward: s.filter.Forward}
}

func (s *auditSearch) openLists() {
	if s.filter.Actor == "" && s.filter.Action == "" {
		s.lists = append(s.lists, s.list(bucketAudit, nil))
		return
	}

	for key := range withPrefix(s.bucket(bucketAuditIndex), []byte{indexCount}) {
		if action := string(key[1:]); s.filter.hasAction(action) {
			for _, actor := range spellings(s.filter.Actor) {
				s.lists = append(s.lists, s.list(bucketAuditIndex, actionPrefix(actor, action)))
			}
		}
	}
}

func (s *auditSearch) collect(ctx context.Context, from, step int64) (page []Audit, err error) {
	spans := s.list(bucketAuditIndex, []byte{indexSpan})
	for from > 0 && len(page) < s.filter.PageSize() {
		number := s.nextListed(from)
		if !s.filter.hasNumber(number) {
			break
		}
		if from, err = s.nextInPeriod(spans, number); err != nil {
			return nil, err
		}
		if from != number {
			continue
		}

		a, err := s.entry(number)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		details, err := s.policyChanges(a)
		if err != nil {
			return nil, err
		}
		if s.filter.matches(a, details) {
			page = append(page, a)
		}
		from += step
	}
	return page, nil
}

// policyChanges returns the rules that the policy of entry a added, edited or deleted, if the filter
// has a text. The entry itself has only the policy's number and hash. The result is empty for other
// entries, and if the policy or its predecessor is no longer kept.
func (s *auditSearch) policyChanges(a Audit) (string, error) {
	if s.filter.Text == "" || a.Action != ActionPolicyApply {
		return "", nil
	}
	var version int64
	if _, err := fmt.Sscanf(a.Reason, "version %d,", &version); err != nil {
		return "", nil // not written by a [PolicyCommand]
	}

	policy, err := s.policies.policy(version)
	var previous artifact.Policy
	if err == nil && version > 1 {
		previous, err = s.policies.policy(version - 1)
		if previous.Version == 0 {
			return "", err // all rules would count as added
		}
	}
	return itemsOnlyIn(policy.Text, previous.Text) + itemsOnlyIn(previous.Text, policy.Text), err
}

// itemsOnlyIn returns the items of the YAML lists in text that other lacks, each after a newline.
// Comparing lines instead would miss the module of a rule in which only the versions changed.
func itemsOnlyIn(text, other string) string {
	inOther := map[string]bool{}
	for item := range strings.SplitSeq(other, "- ") {
		inOther[strings.TrimSpace(item)] = true
	}

	var only strings.Builder
	for item := range strings.SplitSeq(text, "- ") {
		if !inOther[strings.TrimSpace(item)] {
			only.WriteString("\n" + item)
		}
	}
	return only.String()
}

// nextListed returns from, or the nearest number beyond it, that is in one of the lists.
func (s *auditSearch) nextListed(from int64) (nearest int64) {
	for _, l := range s.lists {
		if l.seek(from); l.valid() && (nearest == 0 || l.precedes(nearest)) {
			nearest = numberInKey(l.key)
		}
	}
	return nearest
}

// nextInPeriod returns from, or the nearest number beyond it, whose span overlaps the filter's period.
func (s *auditSearch) nextInPeriod(spans *numberList, from int64) (int64, error) {
	if s.filter.Since.IsZero() && s.filter.Until.IsZero() {
		return from, nil
	}

	for spans.seek(from / auditSpan); spans.valid(); spans.step() {
		earliest, latest, err := parsePair(spans.key, spans.value)
		if err != nil {
			return 0, err
		}
		if s.filter.overlaps(time.Unix(0, earliest), time.Unix(0, latest)) {
			first := numberInKey(spans.key) * auditSpan
			return min(max(from, first), first+auditSpan-1), nil
		}
	}
	return 0, nil
}

// numberList moves in one direction over the keys that consist of a prefix and a number.
type numberList struct {
	cursor           *bbolt.Cursor
	prefix           []byte
	forward, started bool
	key, value       []byte // the current row
}

func (l *numberList) valid() bool { return l.key != nil && bytes.HasPrefix(l.key, l.prefix) }

// precedes reports whether the list has yet to reach n.
func (l *numberList) precedes(n int64) bool {
	if l.forward {
		return numberInKey(l.key) < n
	}
	return numberInKey(l.key) > n
}

func (l *numberList) step() {
	if l.forward {
		l.key, l.value = l.cursor.Next()
	} else {
		l.key, l.value = l.cursor.Prev()
	}
}

// seek moves to n, or to the nearest number beyond it.
func (l *numberList) seek(n int64) {
	if l.started && (!l.valid() || !l.precedes(n)) {
		return
	}
	l.started = true

	want := numberedKey(l.prefix, n)
	l.key, l.value = l.cursor.Seek(want)
	if l.forward || bytes.Equal(l.key, want) {
		return
	}

	if l.key == nil {
		l.key, l.value = l.cursor.Last()
	} else {
		l.step()
	}
}
