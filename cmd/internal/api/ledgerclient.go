package api

import (
	"net/http"
	"strings"
	"time"
)

// Identify calls done with the name that the ledger has for the client of r. It does not block: if
// the credential must be checked first, done is called later.
func (s *Ledger) Identify(r *http.Request, at time.Time, done func(client string)) {
	if client, ok := s.clients.known(r, at); ok {
		done(strings.TrimPrefix(client, edgeMark))
		return
	}
	s.clients.afterCheck(r, func(client string) { done(strings.TrimPrefix(client, edgeMark)) })
}
