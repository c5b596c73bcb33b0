package artifact

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"modmirror/mirror/base/printable"
)

// An error is sent to another node as two strings: its message, and the name of its class, such as
// "policy" for ErrPolicy. ErrorClass encodes an error, and ClassError decodes it, so that errors.Is
// still works on the receiving node.

// ErrBadRequest means that a request is not valid in the GOPROXY protocol.
var ErrBadRequest = errors.New("bad request")

// ErrUnrecorded means that the upstream has a version that the checksum database has not recorded
// yet. Unlike [ErrUnavailable], it applies to all nodes, so a retry on another node would only
// repeat the wait.
var ErrUnrecorded = errors.New("the upstream has it, and the checksum database does not know it yet")

// nodeSpecificClasses maps class names to the errors for which [IsNodeSpecific] is true. Older
// releases do not know these names and treat them as "unavailable".
var nodeSpecificClasses = map[string]error{"denied": errNodeDenied, "astray": errNodeMalformed}

// classes lists each error with its name on the wire. If an error matches several entries, the
// first one wins. StatusOf uses the same order when it maps an error to an HTTP status.
var classes = []struct {
	name string
	err  error
}{
	{"bad request", ErrBadRequest},
	{"policy", ErrPolicy},
	{"conflict", ErrConflict},
	{"refused", ErrVerification},
	{"malformed", ErrMalformed},
	{"no quorum", ErrNoQuorum},
	{"no space", ErrNoSpace},
	{silentClass, ErrSilent},
	{"late", context.DeadlineExceeded},
	{"late", os.ErrDeadlineExceeded},
	{"stale", ErrStale},

	{"unrecorded", ErrUnrecorded},
	{"unavailable", ErrUnavailable},
	{"unavailable", ErrDamaged},
	{"unavailable", ErrCommitRefused},
	{"unavailable", context.Canceled},
	{"absent", fs.ErrNotExist},
}

// silentClass is the name under which [ErrSilent] is sent to other nodes: an upstream did not
// answer in time, perhaps only for the sending node. In contrast, the class "late" means that the
// sender's own deadline expired.
const silentClass = "silent"

// These errors wrap ErrPolicy and ErrMalformed for failures that another node might not have, such
// as missing credentials or a captive portal. See [IsNodeSpecific].
var (
	errNodeDenied    = fmt.Errorf("%w, possibly on one node only", ErrPolicy)
	errNodeMalformed = fmt.Errorf("%w, possibly for one node only", ErrMalformed)
)

// IsNodeSpecific reports whether another node may get a better answer from the upstream, for
// example because this node lacks credentials or is behind a captive portal. A failed verification
// is never node-specific.
func IsNodeSpecific(err error) bool {
	switch {
	case errors.Is(err, ErrVerification), errors.Is(err, ErrConflict):
		return false
	case errors.Is(err, errNodeDenied), errors.Is(err, errNodeMalformed):
		return true
	}

	var specific interface{ IsNodeSpecific() bool }
	return errors.As(err, &specific) && specific.IsNodeSpecific()
}

// ErrSilent means that an upstream or a checksum database did not answer in time. The problem may
// affect only this node, so it is worth trying again through another node.
var ErrSilent = fmt.Errorf("%w: %w", ErrUnavailable, context.DeadlineExceeded)

// maxWireError is the maximum length in bytes of an error message sent between nodes.
const maxWireError = 2 << 10

// ErrorClass returns the wire form of err: the name of its class, and its text.
func ErrorClass(err error) (class, text string) {
	return classOf(err), printable.Truncate(err.Error(), maxWireError)
}

// classOf returns err's class name, or "internal" if it has none.
func classOf(err error) string {
	specific := IsNodeSpecific(err)
	switch {
	case specific && errors.Is(err, ErrPolicy):
		return "denied"
	case specific && errors.Is(err, ErrMalformed):
		return "astray"
	}

	for _, c := range classes {
		if !errors.Is(err, c.err) {
			continue
		}
		// A timeout that also matches ErrUnavailable is equivalent to ErrSilent, which wraps both.
		if c.name == "late" && errors.Is(err, ErrUnavailable) {
			return silentClass
		}
		return c.name
	}

	return "internal"
}

// ClassError rebuilds an error from the class name and message that [ErrorClass] returned. The
// class name alone determines which sentinel error the result matches.
func ClassError(class, text string) error {
	text = printable.Truncate(text, maxWireError)

	if err := nodeSpecificClasses[class]; err != nil {
		return &classError{text: text, class: err}
	}
	for _, c := range classes {
		if c.name == class {
			return &classError{text: text, class: c.err}
		}
	}

	return &classError{text: text, class: ErrUnavailable} // an unknown class, from a newer release
}

// FromPeer wraps a non-nil err in a [PeerError]. The text stays unchanged, because clients see it.
func FromPeer(node string, err error) error {
	if err == nil {
		return nil
	}
	return &PeerError{error: err, Node: node}
}

// PeerError is an error returned by a peer. The Node field identifies that peer.
type PeerError struct {
	error
	Node string
}

func (e *PeerError) Unwrap() error { return e.error }
