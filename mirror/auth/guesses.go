package auth

import (
	"time"

	"modmirror/mirror/artifact"
)

const (
	maxGuesses = 20          // the burst of wrong credentials that a client may send before a 429
	guessEvery = time.Second // after the burst, one more guess is allowed per interval
)

// guessError is for a client that tried too many wrong credentials.
type guessError struct{ wait time.Duration }

func (e *guessError) Error() string {
	return "too many wrong tokens came from this address; wait a moment, and check the token"
}
func (e *guessError) Unwrap() error { return artifact.ErrLogin }

// RetryIn returns how long the client should wait.
func (e *guessError) RetryIn() time.Duration { return e.wait }
