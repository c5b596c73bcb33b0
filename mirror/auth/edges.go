package auth

import (
	"context"
	"net/http"
	"time"
)

// noEdges is the context key that RefuseEdges sets.
type noEdges struct{}

// RefuseEdges wraps next so that the token of an edge grants nothing there. That also holds for a
// token in a form.
func RefuseEdges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), noEdges{}, true)))
	})
}

// Relayed returns the reader of a credential that an edge has passed on, with the error of its
// [Verifier]. A wrong credential does not count against the edge, which limits its clients itself.
func (a *Access) Relayed(ctx context.Context, credential string) (Reader, error) {
	return a.ask(ctx, credential)
}

// NoteUse notes that a client has used a token at an edge; see [Access.Uses].
func (a *Access) NoteUse(r Reader) { a.uses.note(&cacheEntry{reader: r}, time.Now()) }
