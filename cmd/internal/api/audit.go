package api

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/units"
	"modmirror/replicate/catalog"
)

// AuditQuery is a [catalog.AuditFilter] as text. With After, which may be "0", it selects the
// oldest matching entries. Otherwise it selects the newest.
type AuditQuery struct {
	After  string `url:"after"`
	Before string `url:"before"`
	Since  string `url:"since"`
	Until  string `url:"until"`
	Actor  string `url:"actor"`
	Action string `url:"action"`
	Text   string `url:"q"`
	Limit  string `url:"limit"`
}

// Filter parses the query. An error begins with the name of the parameter.
func (q AuditQuery) Filter(now time.Time, maxLimit int64) (catalog.AuditFilter, error) {
	if len(q.Actor)+len(q.Action)+len(q.Text) > catalog.MaxAuditReason {
		return catalog.AuditFilter{}, fmt.Errorf("actor, action and search text must not exceed %d bytes in total", catalog.MaxAuditReason)
	}

	after, afterErr := parseNumber("after", q.After, 0, math.MaxInt64)
	before, beforeErr := parseNumber("before", q.Before, 1, math.MaxInt64)
	limit, limitErr := parseNumber("limit", q.Limit, 1, maxLimit)
	since, _, sinceErr := parseMoment("since", q.Since, now)
	until, length, untilErr := parseMoment("until", q.Until, now)
	if err := cmp.Or(afterErr, beforeErr, limitErr, sinceErr, untilErr); err != nil {
		return catalog.AuditFilter{}, err
	}

	until = until.Add(length)
	if !until.IsZero() && !since.Before(until) {
		return catalog.AuditFilter{}, fmt.Errorf("since %.40q is not earlier than until %.40q", q.Since, q.Until)
	}

	return catalog.AuditFilter{
		After:   after,
		Before:  before,
		Since:   since,
		Until:   until,
		Actor:   strings.TrimSpace(q.Actor),
		Action:  strings.TrimSpace(q.Action),
		Text:    q.Text,
		Limit:   int(limit),
		Forward: q.After != "",
	}, nil
}

// NewAuditQuery returns the query for one page. It is the inverse of [AuditQuery.Filter].
func NewAuditQuery(f catalog.AuditFilter) AuditQuery {
	q := AuditQuery{Actor: f.Actor, Action: f.Action, Text: f.Text, Limit: strconv.Itoa(f.PageSize())}
	if f.Forward {
		q.After = strconv.FormatInt(f.After, 10)
	}
	if f.Before > 0 {
		q.Before = strconv.FormatInt(f.Before, 10)
	}

	if !f.Since.IsZero() {
		q.Since = f.Since.UTC().Format(time.RFC3339Nano)
	}
	if !f.Until.IsZero() {
		q.Until = f.Until.UTC().Format(time.RFC3339Nano)
	}
	return q
}

func parseNumber(name, text string, least, most int64) (int64, error) {
	if text == "" {
		return 0, nil
	}

	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil || n < least {
		return 0, fmt.Errorf("%s %.40q: want a whole number of at least %d", name, text, least)
	}
	if n > most {
		return 0, fmt.Errorf("%s %d: want at most %d; use after or before to get further pages", name, n, most)
	}
	return n, nil
}

// parseMoment parses a date, a time or an age. The default zone is UTC. Only a date has a length.
func parseMoment(name, text string, now time.Time) (_ time.Time, length time.Duration, _ error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return time.Time{}, 0, nil
	}

	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t, 24 * time.Hour, nil
	}
	stamp := strings.Replace(strings.TrimSuffix(strings.ToUpper(text), " UTC"), " ", "T", 1)
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if t, err := time.Parse(layout, stamp); err == nil {
			return t, 0, nil
		}
	}
	if age, err := units.ParseDuration(text); err == nil && age > 0 {
		return now.Add(-age), 0, nil
	}

	return time.Time{}, 0, fmt.Errorf("%s %.40q: want a date, a time or an age, such as 2030-01-31, 2030-01-31T18:00:00Z or 30d",
		name, text)
}
