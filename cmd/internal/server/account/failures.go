package account

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"

	"modmirror/mirror/web/layout"
)

// maxFailures bounds the memory for failed callbacks, in bytes. Any client can cause one.
const maxFailures = 1 << 20

// failure is the saved response to a sign-in callback that failed with a server error.
type failure struct {
	Status int    `json:"status"`
	Text   string `json:"text"`
}

// firstCause returns the error to show for a callback that failed with err. After a 5xx, a balancer
// repeats the callback, at this node or another. The provider then refuses the used code, and that
// refusal would hide the outage.
func (p *Pages) firstCause(ctx context.Context, a attempt, err error) error {
	// The key includes the PKCE verifier, so only the browser that began the sign-in can retrieve
	// the saved error.
	key := fmt.Sprintf("%x", sha256.Sum256([]byte(a.State+" "+a.Verifier)))

	if status, text := explain(err); status >= http.StatusInternalServerError {
		p.failures.Put(key, failure{status, text}, int64(len(key)+len(text)), attemptTime)
		return err
	}

	first, known := p.failures.Get(key)
	if !known && json.Unmarshal(p.askBriefly(ctx, PeerMessage{Failed: key}), &first) != nil {
		return err
	}
	return layout.Errorf(first.Status, "%s", first.Text)
}
