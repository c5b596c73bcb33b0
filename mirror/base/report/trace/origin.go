package trace

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
)

// The headers that carry an [Origin].
const (
	IDHeader         = "X-Request-Id"
	parentHeader     = "Traceparent"
	backgroundHeader = "Modmirror-Background"
)

// Origin holds the ids of a request. Nodes exchange it as JSON.
type Origin struct {
	ID string `json:"id"`

	// These fields are set if the request has a valid traceparent (w3.org/TR/trace-context, section 3.2).
	Trace   string `json:"trace,omitempty"`  // 32 hexadecimal digits
	Parent  string `json:"parent,omitempty"` // the caller's span; 16 hexadecimal digits
	Sampled bool   `json:"sampled,omitempty"`

	// IsBackground is true for work that no client has requested, and for its calls to other nodes.
	// No node exports the Parent of such a call.
	IsBackground bool `json:"-"`
}

// ReadOrigin returns the ids of a request. Its id is its X-Request-Id if that is safe to log, or else
// the trace id of its traceparent, or else a new one.
func ReadOrigin(h http.Header) (o Origin) {
	if p := Traceparent(h); p != "" {
		flags, _ := strconv.ParseUint(p[53:], 16, 8) // Traceparent has checked the digits
		o = Origin{ID: p[3:35], Trace: p[3:35], Parent: p[36:52], Sampled: flags&1 != 0}
		o.IsBackground = h[backgroundHeader] != nil
	}

	if v := h[IDHeader]; len(v) == 1 && IsValidID(v[0]) {
		o.ID = v[0]
	}
	if o.ID == "" {
		o.ID = newID()
	}
	return o
}

// TraceID returns the W3C trace id. Without a traceparent, all nodes derive the same one from the id.
func (o Origin) TraceID() string {
	if o.Trace != "" {
		return o.Trace
	}
	sum := sha256.Sum256([]byte(o.ID))
	return hex.EncodeToString(sum[:16])
}

// IsValidID reports whether s consists of 1 to 64 letters, digits, dots, dashes and underscores.
func IsValidID(s string) bool {
	const valid = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
	return s != "" && len(s) <= 64 && strings.TrimLeft(s, valid) == ""
}

// A new id consists of a random prefix for this process, and a counter.
var (
	idPrefix = rand.Text()[:10] + "-"
	lastID   atomic.Uint64
)

func newID() string {
	var buf [32]byte
	b := append(buf[:0], idPrefix...)
	return string(strconv.AppendUint(b, lastID.Add(1), 10))
}

const traceparentLength = 55

var traceparentSyntax = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-|$)`)

// Traceparent returns the value of the traceparent header, or "" if it is invalid. Extra fields from
// later versions of that format are dropped.
func Traceparent(h http.Header) string {
	values := h[parentHeader]
	if len(values) != 1 || !traceparentSyntax.MatchString(values[0]) {
		return ""
	}

	p, hasExtraFields := values[0][:traceparentLength], len(values[0]) > traceparentLength
	version, trace, parent := p[:2], p[3:35], p[36:52]
	badVersion := version == "ff" || version == "00" && hasExtraFields
	zeroID := strings.Trim(trace, "0") == "" || strings.Trim(parent, "0") == ""
	if badVersion || zeroID {
		return ""
	}

	if hasExtraFields {
		return strings.Clone(p) // or a list of requests would keep the whole header in memory
	}
	return p
}
