package requests

import (
	"log/slog"
	"time"

	"modmirror/mirror/base/report/trace"
)

// A request that took Slow is listed. One that took more than VerySlow is also logged at Info.
const (
	Slow     = time.Second
	VerySlow = 10 * time.Second
)

// HiddenPath stands for a path that no log may show.
const HiddenPath = "(private)"

// Entry describes one request. Nodes exchange it as JSON. All its texts may come from a client.
type Entry struct {
	trace.Origin
	Start time.Time     `json:"start"` // by the clock of the node that keeps the entry
	Took  time.Duration `json:"took"`  // with the time at a load balancer

	// Client is the name under which the ledger records the client, or else its address.
	Client  string `json:"client,omitempty"`
	Address string `json:"address,omitempty"`
	// For names the node that has sent the request. It is empty for the request of a client.
	For string `json:"for,omitempty"`

	Method    string `json:"method,omitempty"`
	Path      string `json:"path"`              // may name a private module
	IsProxied bool   `json:"proxied,omitempty"` // the request has come through a proxy
	IsHTTPS   bool   `json:"-"`
	Result

	Running bool         `json:"running,omitempty"` // the last step is still running
	Steps   []trace.Step `json:"steps"`
}

// Result says how a request has ended.
type Result struct {
	Status int    `json:"status,omitempty"` // 0 if the client got no response, and for a node's request
	Failed bool   `json:"failed,omitempty"` // also if it was refused or cut off, but not for a 404
	Err    string `json:"err,omitempty"`    // after a retry that succeeded, the first error
	Reason string `json:"reason,omitempty"` // what the response has told the client about Err

	// Owner names the client of a rejected credential, if that is known.
	Owner string `json:"-"`
}

// End returns when the request ended. For a running request, that is when the entry was made.
func (e *Entry) End() time.Time { return e.Start.Add(e.Took) }

// size returns an upper bound for the memory of a kept entry, in bytes.
func (e *Entry) size() int {
	const entryBytes, stepBytes = 768, 112 // with the client's share of the list
	texts := len(e.ID) + len(e.Trace) + len(e.Parent) + len(e.Client) + len(e.Address) + len(e.For) +
		len(e.Method) + len(e.Path) + len(e.Err) + len(e.Reason)
	for _, s := range e.Steps {
		texts += len(s.Node) + len(s.Joined) + len(s.Call) + len(s.CallTrace)
	}
	return entryBytes + cap(e.Steps)*stepBytes + texts + texts/4 // the allocator rounds sizes up
}

// LogAttrs returns the fields with which a log line explains a slow request.
func LogAttrs(steps []trace.Step) []slog.Attr {
	totals := trace.Totals(steps)
	attrs := []slog.Attr{slog.String("waited", totals[0].Name()), slog.String("steps", trace.Describe(totals))}
	if joined := totals[0].Joined; joined != "" {
		attrs = append(attrs, slog.String("joined", joined))
	}
	return attrs
}
