package account

import (
	"context"
	"errors"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
)

// deviceMessage is a request about a device login, for the node on which that login was started.
// Either Poll or Key is set.
type deviceMessage struct {
	Poll     *api.DevicePoll `json:"poll,omitempty"`
	Key      deviceKey       `json:"key,omitzero"`
	Approver *auth.Reader    `json:"approver,omitempty"`
	Deny     bool            `json:"deny,omitempty"`
}

// deviceAnswer is the response to a [deviceMessage] from the node that started the login.
type deviceAnswer struct {
	// Request describes the login that the message's Key identifies. It is nil if that login was
	// already approved or denied.
	Request *deviceRequest   `json:"request,omitempty"`
	Polled  api.DevicePolled `json:"polled,omitzero"`

	// Problem is the error message if the token could not be issued.
	Problem   string `json:"problem,omitempty"`
	Temporary bool   `json:"temporary,omitempty"`
}

// answerError presents the Problem field of a [deviceAnswer] as an error.
type answerError struct{ *deviceAnswer }

func (p answerError) Error() string { return p.Problem }

func (p answerError) Unwrap() error {
	if p.Temporary {
		return artifact.ErrUnavailable
	}
	return artifact.ErrPolicy
}

func (a *deviceAnswer) err() error {
	if a.Problem == "" {
		return nil
	}
	return answerError{a}
}

// Answer handles a message that polls, looks up, approves or denies a login. A poll for an approved
// login issues the token. Answer returns nil if this node has no such login.
func (l *deviceLogins) Answer(ctx context.Context, m deviceMessage) *deviceAnswer {
	if m.Poll == nil {
		return l.table.decide(m)
	}

	login, state := l.table.poll(*m.Poll)
	switch {
	case login == nil:
		return nil
	case state != api.LoginApproved:
		return &deviceAnswer{Polled: api.DevicePolled{State: state}}
	}

	token, err := l.config.Issue(ctx, login.approver, login.DeviceStart)
	if err == nil {
		l.table.endDelivery(login, api.LoginExpired) // each login yields only one token
		return &deviceAnswer{Polled: api.DevicePolled{State: api.LoginApproved, DeviceToken: token}}
	}

	a := &deviceAnswer{
		Problem:   artifact.PublicText(err, artifact.MaxReason),
		Temporary: !errors.Is(err, artifact.ErrPolicy),
	}
	if a.Temporary {
		l.table.endDelivery(login, api.LoginApproved) // the next poll tries again
	} else {
		l.table.endDelivery(login, api.LoginDenied)
	}
	return a
}
