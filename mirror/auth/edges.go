package auth

import (
	"context"
	"net/http"
	"time"
)

type noEdges struct{}

// RefuseEdges returns a handler for whose requests the token of an edge grants nothing. That also
// holds for a token in a form.
func RefuseEdges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), noEdges{}, true)))
	})
}

// Relayed returns the reader of a credential that an edge has passed on, with the error of its
// [Verifier]. A wrong one is no guess of the edge, because the edge limits the guesses of each client.
func (a *Access) Relayed(ctx context.Context, credential string) (Reader, error) {
	return a.ask(ctx, credential)
}

// NoteUse notes that a client has used a token at an edge; see [Access.Uses].
func (a *Access) NoteUse(r Reader) { a.uses.note(&known{reader: r}, time.Now()) }
