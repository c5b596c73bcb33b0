package account

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"

	"modmirror/mirror/web/layout"
)

// maxFailures is the size in bytes of the cache of failed sign-in callbacks. It must be bounded,
// because any client can make a callback fail.
const maxFailures = 1 << 20

// failure is the saved response to a sign-in callback that failed with a server error.
type failure struct {
	Status int    `json:"status"`
	Text   string `json:"text"`
}

// originalError returns the error to show for a sign-in callback that failed with err. A load
// balancer may retry a callback after a 5xx, possibly on another node. The retry then fails because
// the authorization code is already spent, which would hide the real outage. So the original error
// is saved and shown instead.
func (p *Pages) originalError(ctx context.Context, a attempt, err error) error {
	// The key includes the PKCE verifier, so only the browser that began the sign-in can retrieve
	// the saved error.
	key := fmt.Sprintf("%x", sha256.Sum256([]byte(a.State+" "+a.Verifier)))

	if status, text := explain(err); status >= http.StatusInternalServerError {
		p.failures.Put(key, failure{Status: status, Text: text}, int64(len(key)+len(text)), attemptLifetime)
		return err
	}

	// This callback may be a retry. Look for an earlier failure on this node, then on its peers.
	first, known := p.failures.Get(key)
	if !known && json.Unmarshal(p.askPeers(ctx, PeerMessage{Failed: key}), &first) != nil {
		return err
	}
	return layout.Errorf(first.Status, "%s", first.Text)
}
