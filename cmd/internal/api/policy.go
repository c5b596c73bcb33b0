package api

import (
	"fmt"
	"strings"
	"time"

	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
)

// PolicyQuery selects a version of the policy.
type PolicyQuery struct {
	Version string `url:"version"` // a number; empty or 0 for the policy in force
}

// PolicyRequest is the body of POST /v1/policy.
type PolicyRequest struct {
	Text string `json:"text"`
	// By is the name for the audit log. On the client port, the token's name is used instead.
	By            string `json:"by"`
	Test          bool   `json:"test,omitzero"`
	SkipFeedCheck bool   `json:"skipFeedCheck,omitzero"`
	// Replaces, if set, makes the request fail unless the current policy has this version number.
	// Without it, the request fails if it would withdraw an approved waiver.
	Replaces *int64 `json:"replaces,omitempty"`
	// KeepWaivers adds the approved waivers of the current policy to Text.
	KeepWaivers bool `json:"keepWaivers,omitzero"`
}

// Policy is a version of the policy. Version 0 means that none was ever applied.
type Policy struct {
	Version   int64     `json:"version"`
	Time      time.Time `json:"time,omitzero"`
	By        string    `json:"by,omitempty"`
	Text      string    `json:"text"`
	Unchanged bool      `json:"unchanged,omitzero"` // the submitted text was already in force
	// Feeds is the status of the advisory feeds on the node that handled the request.
	Feeds    []advisory.Status `json:"feeds,omitempty"`
	Warnings []string          `json:"warnings,omitempty"`

	Confirmation
}

// PolicyReport is the result of testing a policy without applying it.
type PolicyReport struct {
	// Refused lists the recent downloads that the policy would refuse, each with the responsible
	// rule. If a refusal waits for a cooldown, Notes says so.
	Refused []ledger.Row `json:"refused"`
	// NewlyRefused lists the versions in Refused that the policy in force allows, as MODULE@VERSION.
	NewlyRefused []string `json:"newlyRefused,omitzero"`
	// Warnings explains to the user why Refused may be incomplete.
	Warnings []string `json:"warnings,omitempty"`
	// Notes points out side effects, such as modules left without an allowed version, and
	// advisories that may fail to match a stored module.
	Notes []string `json:"notes,omitempty"`
}

// WaiverRequest is the body of POST /v1/waivers.
type WaiverRequest struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Reason  string `json:"reason"`
	// By is the requester's name. On the client port, the token's name is used instead.
	By string `json:"by"`
	// NoProxy is true if the requester's GONOPROXY matches the module. The mirror then refuses the
	// request unless the module is private, because it would query a public source.
	NoProxy bool `json:"noProxy,omitzero"`
}

// The states of a request for a waiver.
const (
	WaiverOpen     = "open"
	WaiverApproved = "approved"
	WaiverDeclined = "declined"
	WaiverEnded    = "ended"
	// WaiverWithdrawn means that the waiver was approved, but a later policy no longer contains it.
	WaiverWithdrawn = "withdrawn"
	// WaiverOverruled means that the waiver was approved, but the version is still refused by
	// another rule, a malware block or a removal.
	WaiverOverruled = "overruled"
)

// Waiver is the API representation of a waiver request.
type Waiver struct {
	ID      string    `json:"id"`
	State   string    `json:"state"`
	Module  string    `json:"module"`
	Version string    `json:"version"`
	Rules   []string  `json:"rules"` // the rules that refused the version; an approval waives only these
	Owner   string    `json:"owner"`
	Reason  string    `json:"reason"`
	Asked   time.Time `json:"asked"`

	By      string    `json:"by,omitempty"` // the admin who approved or declined the request
	Answer  string    `json:"answer,omitempty"`
	Decided time.Time `json:"decided,omitzero"`
	Until   time.Time `json:"until,omitzero"`
	// Policy is the number of the policy version that an approval created. It is set only in the
	// response to that approval.
	Policy   int64    `json:"policy,omitzero"`
	Warnings []string `json:"warnings,omitempty"`

	Confirmation
}

// WaiverDecision is the body of POST /v1/waivers/approve and /v1/waivers/decline.
type WaiverDecision struct {
	ID string `json:"id"`
	// Until is when an approved waiver expires. It can be a date (the last valid day, in UTC), an
	// RFC 3339 time, or a duration.
	Until  string `json:"until,omitempty"`
	Reason string `json:"reason,omitempty"` // required to decline
	By     string `json:"by"`
}

const maxWaiverTime = 366 * 24 * time.Hour

// ParseWaiverEnd parses the field Until of a [WaiverDecision].
func ParseWaiverEnd(text string, now time.Time) (time.Time, error) {
	end, err := policy.ParseEnd(strings.TrimSpace(text))
	if d, durationErr := units.ParseDuration(text); err != nil && durationErr == nil {
		end, err = now.Add(d), nil
	}

	end = end.UTC().Truncate(time.Second)
	if err != nil || !end.After(now) || end.Sub(now) > maxWaiverTime+24*time.Hour {
		return end, fmt.Errorf("the end date %.40q is not a date within the next year, such as %s, or a duration such as 14d",
			text, now.AddDate(0, 0, 14).Format(time.DateOnly))
	}
	return end, nil
}
