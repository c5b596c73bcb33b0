package api

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/ledger"
)

// RequestQuery is a [RequestFilter] as text. All fields are optional.
type RequestQuery struct {
	Client string `url:"client"`
	Since  string `url:"since"`
	At     string `url:"at"`
	ID     string `url:"id"`
}

// RequestFilter selects the requests that were running at some time between Since and Until. Nodes
// exchange it as JSON.
type RequestFilter struct {
	Client string    `json:"client,omitempty"`
	ID     string    `json:"id,omitempty"`
	Since  time.Time `json:"since"`
	Until  time.Time `json:"until"`
}

const (
	defaultRequestPeriod = time.Hour
	atMargin             = 5 * time.Minute // users know only roughly when a build ran
)

// Filter parses the query. A time without a zone is in now.Location(). An error begins with the
// name of the parameter.
func (q RequestQuery) Filter(now time.Time) (f RequestFilter, err error) {
	f = RequestFilter{ID: strings.TrimSpace(q.ID), Since: now.Add(-defaultRequestPeriod), Until: now}
	if f.Client, err = ledger.ParseClient(q.Client); err != nil {
		return f, fmt.Errorf("client: %v", err)
	}
	if f.ID != "" && !trace.IsValidID(f.ID) {
		return f, fmt.Errorf("id %.80q: want at most 64 letters, digits, dots, dashes and underscores", f.ID)
	}

	switch {
	case q.Since != "" && q.At != "":
		err = errors.New(`give either a period with "since" or a time with "at", not both`)
	case q.Since != "":
		f.Since, err = pastMoment("since", q.Since, now)
	case q.At != "":
		var at time.Time
		at, err = pastMoment("at", q.At, now)
		f.Since, f.Until = at.Add(-atMargin), now.Add(min(at.Sub(now)+atMargin, 0))
		if err == nil && !strings.Contains(q.At, ":") && strings.Count(q.At, "-") == 2 {
			err = fmt.Errorf("at %.40q: add a time of day, such as 14:02", q.At)
		}
	case f.ID != "":
		f.Since = now.Add(-requests.Keep)
	}
	return f, err
}

func pastMoment(name, text string, now time.Time) (time.Time, error) {
	t, ok := units.ReadMoment(strings.TrimSpace(text), now)
	if !ok {
		return t, fmt.Errorf("%s %.40q: want an age or a time, such as 2h, 14:02, '14:02 UTC' or 2030-01-31T14:02:00Z", name, text)
	}
	if t.After(now.Add(time.Minute)) {
		return t, fmt.Errorf("%s %.40q is in the future; check the time zone", name, text)
	}
	return t, nil
}

// RequestList is the response body of [ListRequests]. Its times are by the cluster's clock.
type RequestList struct {
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`

	// Seconds is the time in which at least one request was running. Steps divides it up, largest first.
	Seconds float64       `json:"seconds"`
	Steps   []RequestStep `json:"steps"`
	Failed  int           `json:"failed"`

	// Own names the caller if it lacks the admin role. The list then has only its requests, without
	// addresses and nodes.
	Own string `json:"own,omitempty"`
	// Clients has the clients that waited or requested most, if the query selects no client and no id.
	Clients []ClientTotal `json:"clients,omitempty"`

	Requests []ListedRequest `json:"requests"`           // oldest first
	Warnings []string        `json:"warnings,omitempty"` // why requests may be missing
	Notes    []string        `json:"notes,omitempty"`
}

// ClientTotal sums up the listed requests of one client, as [RequestList] does for all.
type ClientTotal struct {
	Client   string        `json:"client"`
	Requests int           `json:"requests"`
	Failed   int           `json:"failed"`
	Seconds  float64       `json:"seconds"`
	Steps    []RequestStep `json:"steps"`
}

// Waited is like [ListedRequest.Waited].
func (c ClientTotal) Waited() []RequestStep { return ListedRequest{Steps: c.Steps}.Waited() }

// ListedRequest is one request. [requests.Entry] explains its fields. Its texts may come from a client.
type ListedRequest struct {
	ID      string        `json:"id"`
	Node    string        `json:"node"`
	Time    time.Time     `json:"time"`
	Seconds float64       `json:"seconds"`
	Client  string        `json:"client,omitempty"`
	Address string        `json:"address,omitempty"`
	For     string        `json:"for,omitempty"`
	Method  string        `json:"method,omitempty"`
	Path    string        `json:"path"`
	Status  int           `json:"status,omitempty"`
	Failed  bool          `json:"failed,omitempty"`
	Retried bool          `json:"retried,omitempty"` // it was abandoned for another try with its id and path
	Running bool          `json:"running,omitempty"`
	Error   string        `json:"error,omitempty"`
	Steps   []RequestStep `json:"steps"`
}

// RequestStep is a [trace.Step] that names its node, except in a client's own list.
type RequestStep struct {
	Step    trace.Kind `json:"step"`
	Node    string     `json:"node"`
	Seconds float64    `json:"seconds"`
	Joined  string     `json:"joined,omitempty"`
}

// Name returns a text such as "sumdb@n2" or "node n2".
func (s RequestStep) Name() string { return trace.Step{Kind: s.Step, Node: s.Node}.Name() }

func (s RequestStep) String() string { return fmt.Sprintf("%s %.1fs", s.Name(), s.Seconds) }

// SumSteps adds up the steps of each kind and node, and returns the longest first.
func SumSteps(steps []RequestStep) []RequestStep {
	sums := []RequestStep{}
	for _, s := range steps {
		i := slices.IndexFunc(sums, func(sum RequestStep) bool { return sum.Step == s.Step && sum.Node == s.Node })
		if i < 0 {
			i, sums = len(sums), append(sums, RequestStep{Step: s.Step, Node: s.Node})
		}
		sums[i].Seconds += s.Seconds
	}

	slices.SortStableFunc(sums, func(a, b RequestStep) int { return cmp.Compare(b.Seconds, a.Seconds) })
	return sums
}

// Waited returns the request's longest steps: at most three, and none that rounds to zero.
func (r ListedRequest) Waited() []RequestStep {
	sums := slices.DeleteFunc(SumSteps(r.Steps), func(s RequestStep) bool { return s.Seconds < 0.05 })
	return sums[:min(len(sums), 3)]
}

// Outcome returns a text such as "200", "cut off" or "running: sumdb@n2".
func (r ListedRequest) Outcome() string {
	switch {
	case r.Running && len(r.Steps) > 0:
		return "running: " + r.Steps[len(r.Steps)-1].Name()
	case r.Retried:
		return "retried"
	case r.For != "" && r.Failed:
		return "failed"
	case r.For != "":
		return "done"
	case r.Status == 0 || r.Failed && r.Status < 400:
		return "cut off"
	}
	return strconv.Itoa(r.Status)
}

// Sender returns the client's name, or that of the node which has sent the request.
func (r ListedRequest) Sender() string {
	if r.For != "" {
		return "node " + r.For
	}
	return r.Client
}

// Summary sums up the response to q. It omits steps that round to zero.
//
//	ci waited 91s in 11 requests, 0 failed: sumdb 88s (n2 48s, n1 40s), other 3s
func (l RequestList) Summary(q RequestQuery) string {
	var kinds []RequestStep
	nodes := map[trace.Kind][]string{}
	for _, s := range l.Steps {
		kinds = append(kinds, RequestStep{Step: s.Step, Seconds: s.Seconds})
		isAtNode := s.Node != "" && s.Step != trace.Other && s.Step != trace.Balancer
		if s.Seconds > 0.5 && isAtNode {
			nodes[s.Step] = append(nodes[s.Step], fmt.Sprintf("%s %.0fs", s.Node, s.Seconds))
		}
	}

	subject := cmp.Or(strings.TrimSpace(q.Client), strings.TrimSpace(q.ID), l.Own, "all clients")
	text := fmt.Sprintf("%s waited %.0fs in %s, %d failed", subject, l.Seconds, units.Count(len(l.Requests), "request"), l.Failed)
	separator := ":"
	for _, s := range SumSteps(kinds) {
		if s.Seconds <= 0.5 {
			break
		}
		text += fmt.Sprintf("%s %s %.0fs", separator, s.Step, s.Seconds)
		if len(nodes[s.Step]) > 0 {
			text += " (" + strings.Join(nodes[s.Step], ", ") + ")"
		}
		separator = ","
	}
	return text
}
