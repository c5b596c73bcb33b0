package feed

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
)

// Maximum values of [Query.Limit] and [Query.Wait].
const (
	MaxLimit = 2000
	MaxWait  = time.Minute
)

// Query holds the parameters of a request for a feed.
type Query struct {
	Since time.Time     // earliest timestamp to return; zero means from the beginning
	Limit int           // maximum number of entries; zero means MaxLimit
	Wait  time.Duration // how long to wait if there is no entry
	Parts bool          // whether to list each version's published files (info, mod, zip)

	// Private adds the private modules that the client may read. Only a follower that adopts the
	// source's rules sets it. Other followers would treat these modules as public, and leak their
	// names to the upstream and the checksum database.
	Private bool
}

// ParseQuery parses a URL query string. Its errors match [artifact.ErrMalformed].
func ParseQuery(raw string) (q Query, err error) {
	values, err := url.ParseQuery(raw)
	if err != nil {
		return q, malformed("the query is not properly encoded")
	}

	setters := map[string]func(string) error{
		"since":   q.setSince,
		"limit":   q.setLimit,
		"wait":    q.setWait,
		"parts":   boolSetter("parts", &q.Parts),
		"private": boolSetter("private", &q.Private),
	}
	for name, set := range setters {
		if n := len(values[name]); n > 1 {
			return Query{}, malformed("%s is given %d times", name, n)
		}
		if value := values.Get(name); value != "" {
			if err := set(value); err != nil {
				return Query{}, err
			}
		}
	}
	return q, nil
}

func (q *Query) setSince(s string) (err error) {
	q.Since, err = time.Parse(time.RFC3339Nano, s)
	if err != nil || q.Since.IsZero() {
		return malformed("since is %.100q; want a time as in RFC 3339, such as 2019-04-10T19:08:52.997264Z", s)
	}
	q.Since = q.Since.UTC()
	return nil
}

func (q *Query) setLimit(s string) error {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > MaxLimit {
		return malformed("limit is %.100q; want a number from 1 to %d", s, MaxLimit)
	}
	q.Limit = n
	return nil
}

func (q *Query) setWait(s string) error {
	d, err := units.ParseDuration(s)
	if err != nil || d < 0 || d > MaxWait {
		return malformed("wait is %.100q; want a time of at most %v, such as 30s", s, MaxWait)
	}
	q.Wait = d
	return nil
}

// boolSetter returns a function that parses the named boolean parameter into *to.
func boolSetter(name string, to *bool) func(string) error {
	return func(s string) error {
		b, err := strconv.ParseBool(s)
		if err != nil {
			return malformed("%s is %.100q; want 1 or 0", name, s)
		}
		*to = b
		return nil
	}
}

func malformed(format string, args ...any) error {
	return fmt.Errorf(format+": %w", append(args, artifact.ErrMalformed)...)
}

// Encode returns q as a URL query string.
func (q Query) Encode() string {
	v := url.Values{}
	if !q.Since.IsZero() {
		v.Set("since", Format(q.Since))
	}
	if q.Limit > 0 {
		v.Set("limit", strconv.Itoa(q.Limit))
	}
	if q.Wait > 0 {
		v.Set("wait", q.Wait.String())
	}
	if q.Parts {
		v.Set("parts", "1")
	}
	if q.Private {
		v.Set("private", "1")
	}
	return v.Encode()
}

func (q Query) limit() int { return cmp.Or(q.Limit, MaxLimit) }
