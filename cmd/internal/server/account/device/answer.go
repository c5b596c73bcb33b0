package device

import (
	"context"
	"errors"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
)

// Message asks a node about one of its own logins. It has a Poll or a Key.
type Message struct {
	Poll     *Poll        `json:"poll,omitempty"`
	Key      Key          `json:"key,omitzero"`
	Approver *auth.Reader `json:"approver,omitempty"`
	Deny     bool         `json:"deny,omitempty"`
}

// Answer is the answer of the node that has the login.
type Answer struct {
	Request *Request `json:"request,omitempty"` // for a Key; nil: the login is already decided
	Polled  Polled   `json:"polled,omitzero"`

	Problem   string `json:"problem,omitempty"` // why the token was not made
	Temporary bool   `json:"temporary,omitempty"`
}

// problem is the error of an Answer.
type problem struct{ *Answer }

func (p problem) Error() string { return p.Problem }

func (p problem) Unwrap() error {
	if p.Temporary {
		return artifact.ErrUnavailable
	}
	return artifact.ErrPolicy
}

func (a *Answer) err() error {
	if a.Problem == "" {
		return nil
	}
	return problem{a}
}

// Answer carries out a message. It returns nil if this node does not have the login.
func (l *Logins) Answer(ctx context.Context, m Message) *Answer {
	if m.Poll == nil {
		return l.table.decide(m)
	}
	e, state := l.table.poll(*m.Poll)
	switch {
	case e == nil:
		return nil
	case state != Approved:
		return &Answer{Polled: Polled{State: state}}
	}
	token, err := l.config.Issue(ctx, e.approver, e.Start)
	if err == nil {
		l.table.endDelivery(e, Expired)
		return &Answer{Polled: Polled{Approved, token}}
	}
	a := &Answer{Problem: artifact.PublicText(err, artifact.MaxReason), Temporary: !errors.Is(err, artifact.ErrPolicy)}
	if a.Temporary {
		l.table.endDelivery(e, Approved)
	} else {
		l.table.endDelivery(e, Denied)
	}
	return a
}
