package api

import (
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
)

// consequences says what did not happen if an endpoint fails for lack of a quorum. An endpoint
// needs no entry if it only reads, or if its handler says that itself.
var consequences = map[*Spec]string{
	AddToken.Spec:          "no token is added",
	EditToken.Spec:         "the new permissions are not in force",
	RotateToken.Spec:       "the token is not rotated",
	RevokeToken.Spec:       "the revocation is not in force",
	RevokePerson.Spec:      "the revocation is not in force",
	ApplyPolicy.Spec:       "the new policy is not in force",
	ApproveWaiver.Spec:     "the waiver is not approved",
	DeclineWaiver.Spec:     "the waiver is not declined",
	Remove.Spec:            "the change is not in force",
	DecideShadowed.Spec:    "the decision is not in force",
	DismissMovedTags.Spec:  "the alarm is not dismissed",
	ReplaceSigningKey.Spec: "the key is not replaced",
	ChangeMembers.Spec:     "the change is not complete",
	AckFork.Spec:           "the fork is not acknowledged",
	Retire.Spec:            "the name is not retired",
	Unbind.Spec:            "the change is not in force",
	TakeOverBucket.Spec:    "the takeover is not complete",
}

// withConsequence begins the error for a missing quorum with the endpoint's consequence, which
// [artifact.Explain] keeps.
func (s *Spec) withConsequence(err error) error {
	if consequence, ok := consequences[s]; ok && errors.Is(err, artifact.ErrNoQuorum) {
		return fmt.Errorf("%s: %w", consequence, err)
	}
	return err
}
