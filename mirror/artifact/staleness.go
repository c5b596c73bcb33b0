package artifact

import "errors"

// Staleness says why a list or an info may differ from the source's current response.
type Staleness uint8

// The kinds of staleness. From Relayed on, a response has [StaleHeader].
const (
	Fresh    Staleness = iota
	Expired            // it has just left the cache period, and is being refreshed
	Relayed            // the source is a mirror that has an outage
	Repeated           // the source has failed, and this was its last response
	Reduced            // it omits versions that cannot be delivered now
)

// IsFromOutage reports whether a response must not be cached, so that it ends with its outage.
func (s Staleness) IsFromOutage() bool { return s >= Relayed }

// IsUnconfirmed reports whether a response was sent in place of one from the source.
func (s Staleness) IsUnconfirmed() bool { return s == Expired || s == Repeated }

// ErrMayHaveMoved marks a failure that the last response for a branch must not replace, on this node
// or at an edge. For example, the source rejects the mirror, while its developers go on pushing.
var ErrMayHaveMoved = errors.New("the branch may have moved")

// MayHaveMoved adds [ErrMayHaveMoved] to an error, which keeps its text and class.
func MayHaveMoved(err error) error { return Mark(err, ErrMayHaveMoved) }
