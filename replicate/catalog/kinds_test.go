package catalog

import (
	"errors"
	"testing"
)

// A row that names the decoder of another command would make nodes misread the log.
func TestEachKindDecodesToItsCommand(t *testing.T) {
	t.Parallel()
	// These kinds share a type with another kind, which they have if their fields are empty.
	whenEmpty := map[byte]byte{
		kindEdgeToken: kindToken, kindSignIn: kindIssue, kindPublisherToken: kindToken, kindPublisherSignIn: kindIssue,
		kindDetectedLicence: kindLicence, kindAdoptWithForms: kindOwnBucket,
	}

	for kind := byte(1); kind <= newestKind; kind++ {
		want, ok := whenEmpty[kind]
		if !ok {
			want = kind
		}

		// The body is incomplete, but has the byte by which kindOwnBucket selects a type.
		if c, _ := ParseCommand(kind, []byte{opBind}); c == nil || c.kind() != want {
			t.Errorf("kind %d decodes to %T, want a command of kind %d", kind, c, want)
		}
	}
}

func TestCommandsAreRefusedBelowTheirLevel(t *testing.T) {
	t.Parallel()
	m := newMachine(t)

	for _, c := range []Command{ClockCommand{At: 1}, RebalanceCommand{}, CatchUpCommand{}, SweepCommand{At: 1}} {
		if err := m.apply(c)[0].Err; !errors.Is(err, ErrInvalid) {
			t.Errorf("%T at level 1: got %v, want %v", c, err, ErrInvalid)
		}
	}
}
