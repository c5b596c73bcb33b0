package account

import (
	"time"
)

// DeviceStart is the body of POST /v1/device.
type DeviceStart struct {
	// Label is the client's self-reported host name.
	Label string `json:"label"`
	// Lifetime is the token's lifetime in seconds. Zero selects the default.
	Lifetime int64 `json:"lifetime"`
	// Port is the loopback port on which the login command waits for the one-time secret that the
	// browser delivers after approval. If it is 0, the user can approve the login only by typing
	// [DeviceStarted.UserCode] into the browser.
	Port uint16 `json:"port,omitempty"`
	// Admin requests that the token get the admin role, if the approver has it.
	Admin bool `json:"admin,omitempty"`
}

// DeviceStarted is the response to a [DeviceStart].
type DeviceStarted struct {
	DeviceCode  string `json:"deviceCode"`
	UserCode    string `json:"userCode"`
	URL         string `json:"url"`
	URLComplete string `json:"urlComplete,omitempty"`
	Interval    int    `json:"interval"`  // seconds between polls
	ExpiresIn   int    `json:"expiresIn"` // seconds
}

// DevicePoll is the body of POST /v1/device/poll.
type DevicePoll struct {
	DeviceCode string `json:"deviceCode"`
	Proof      string `json:"proof,omitempty"`
}

// DevicePolled is the response to a [DevicePoll].
type DevicePolled struct {
	State DeviceState `json:"state"`
	*DeviceToken
}

// DeviceState is the state of a login.
type DeviceState string

// The states of a login. A login becomes Expired once its token has been delivered.
const (
	Pending  DeviceState = "pending"
	Approved DeviceState = "approved"
	Denied   DeviceState = "denied"
	Expired  DeviceState = "expired"
)

// DeviceToken is the personal token of an approved login.
type DeviceToken struct {
	Secret  string    `json:"token"`
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Person  string    `json:"person"`
	Read    []string  `json:"read"`
	Admin   bool      `json:"admin"`
	Expires time.Time `json:"expires"`
}
