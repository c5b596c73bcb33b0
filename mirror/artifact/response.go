package artifact

import (
	"bytes"
	"crypto/sha256"
	"time"
)

// Response is a source's last response to a request for a list, @latest or an info. The catalog
// keeps those that no [Listing] or [Manifest] contains, so that any node can repeat them in an outage.
type Response struct {
	ID    ResponseID
	At    time.Time // when the source responded
	Body  []byte    // at most MaxResponse bytes
	Codes string    // the result of [CodesOf] for a 404, and otherwise empty
	// Needed is true if the response leads to a stored version. Such responses are evicted last.
	Needed bool
}

// ResponseID is a hash of the request. It has a fixed size, and names no private module.
type ResponseID [sha256.Size]byte

// MaxResponse limits the body and the codes of a [Response] in the catalog, in bytes.
const MaxResponse = 4 << 10

// IsNotFound reports whether the response was a 404.
func (r Response) IsNotFound() bool { return r.Codes != "" }

// Repeats reports whether r and other are the same response to the same request.
func (r Response) Repeats(other Response) bool {
	return r.ID == other.ID && r.Codes == other.Codes && bytes.Equal(r.Body, other.Body)
}

// StaleHeader marks a response that a mirror repeats or shortens because of an outage.
const StaleHeader = "Modmirror-Stale"

// ErrStaleNotFound marks a 404 that a mirror repeats in an outage. It matches [ErrSearchFailed], so
// no release caches it.
var ErrStaleNotFound error = &classError{text: "it is unavailable now", class: ErrSearchFailed}

// ErrFirewalled marks a 404 of all proxies, after which a firewall kept "direct" from the git host.
// That is no outage. It matches [ErrSearchFailed].
var ErrFirewalled error = &classError{text: "git hosts are blocked", class: ErrSearchFailed}
