package bucket

import (
	"context"
	"errors"
	"fmt"
)

// ErrUnconditional means that a server ignores the condition of a write and overwrites the object.
var ErrUnconditional = errors.New("the server does not support conditional writes (If-None-Match)")

// probeName is the object that CheckConditional writes to. It is never deleted, so that several
// nodes can run the check concurrently.
const probeName = "conditional-write-probe"

// CheckConditional returns nil if the server refuses a [Store.Create] of a name that is taken, and
// [ErrUnconditional] if it does not.
func CheckConditional(ctx context.Context, s Store) error {
	// Write twice, because the first write succeeds if the object does not exist yet.
	for range 2 {
		err := s.Create(ctx, probeName, []byte("modmirror tests conditional writes on this object\n"))
		if errors.Is(err, ErrExists) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: %w", s, ErrUnconditional)
}
