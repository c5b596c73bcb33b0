package artifact

import (
	"errors"
)

// Outcome describes how a [Request] was answered, for logs and metrics.
type Outcome uint8

// The outcomes of a request. Their numbers are stored and sent to other nodes.
const (
	OutcomeHit     Outcome = iota // answered from stored data
	OutcomeFetched                // this request caused the fetch
	OutcomeJoined                 // shared a fetch started by another request
	OutcomeStale                  // an older answer, because no newer one was available
	OutcomeMiss                   // not found
	OutcomeRefused                // a failed check, a refusal or a bad request
	OutcomeError                  // an outage or a bug
	OutcomeGone                   // the client disconnected or stalled before the end of the response
	// OutcomePrefetched is the first request for a file that was fetched in expectation of it.
	OutcomePrefetched
	NumOutcomes
)

var outcomeNames = [NumOutcomes]string{
	"hit", "fetched", "joined", "stale", "miss", "refused", "error", "gone", "prefetched",
}

func (o Outcome) String() string { return outcomeNames[o] }

// MaxReason is the maximum length of the first line of an error sent to clients. The go command
// shows only 648 bytes of the whole message.
const MaxReason = 420

// ErrOffline means that a version is not stored, and the mirror has no upstream to fetch it from.
var ErrOffline = NotExist("not stored; this mirror runs offline")

// IsFailure reports whether err means that the mirror could not determine a result, so that the
// client gets a 5xx status. It is false for definite results: "not found", a bad request, a refusal
// and a failed verification.
func IsFailure(err error) bool {
	if err == nil || IsAbsent(err) {
		return false
	}
	rejectedRequest := errors.Is(err, ErrBadRequest) || errors.Is(err, ErrPolicy)
	rejectedContent := errors.Is(err, ErrVerification) || errors.Is(err, ErrConflict)
	return !rejectedRequest && !rejectedContent
}
