package artifact

import "context"

type goListKey struct{}

// WithGoList returns a context that says whether a go command waits for the requested list. That
// command reads the newest go.mod next, so an edge lets its centre store that version to test it.
func WithGoList(ctx context.Context, isGoList bool) context.Context {
	return context.WithValue(ctx, goListKey{}, isGoList)
}

// IsGoList returns the value of [WithGoList], or false.
func IsGoList(ctx context.Context) bool { return ctx.Value(goListKey{}) == true }
