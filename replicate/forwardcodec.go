package replicate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// A forwarded proposal has this form:
//
//	byte     1
//	uvarint  the number of acks
//	         for each ack: string node, uvarint starts, 32 bytes SHA-256, uvarint size,
//	         uvarint milliseconds since 1970
//	...      one command, encoded as in a log entry
//
// The leader answers:
//
//	byte     1
//	byte     0
//	byte     forked
//	uvarint  index; 0 if nothing was proposed
//	outcome
//	string   the manifest; optional
//
// Any other node answers:
//
//	byte     1
//	byte     1
//	string   the leader's id; empty if it is unknown
//	string   the leader's address; likewise
//
// An outcome encodes an error as a uvarint bit mask followed by the message string. Bit i is set if
// the error matches sentinels[i], and bit len(sentinels) is set for any error. Each value has
// exactly one valid encoding.
const forwardFormat = 1

const maxAcks = 256

// request is a proposal that a follower forwards to the leader.
type request struct {
	acks []artifact.Ack
	cmd  []byte // one command, encoded by catalog.AppendCommand
}

func appendRequest(b []byte, r request) []byte {
	b = append(b, forwardFormat)
	b = binary.AppendUvarint(b, uint64(len(r.acks)))
	for _, a := range r.acks {
		b = artifact.AppendString(b, a.Node)
		b = binary.AppendUvarint(b, a.Starts)
		b = append(b, a.Ref.Digest[:]...)
		b = binary.AppendUvarint(b, uint64(max(a.Ref.Size, 0)))
		b = binary.AppendUvarint(b, uint64(max(a.At.UnixMilli(), 0)))
	}
	return append(b, r.cmd...)
}

func parseRequest(data []byte) (r request, c catalog.Command, err error) {
	d := artifact.Decoder{Rest: data}
	if f := d.Byte(); f != forwardFormat {
		return r, nil, catalog.UnknownFormat("a forwarded proposal", f, forwardFormat)
	}

	count := d.Int()
	if count > maxAcks {
		d.Fail("%d acks", count)
	}
	for ; count > 0 && d.Err == nil; count-- {
		a := artifact.Ack{Node: d.Text(), Starts: uint64(d.Int())}
		copy(a.Ref.Digest[:], d.Take(len(a.Ref.Digest)))
		a.Ref.Size = d.Int()
		a.At = time.UnixMilli(d.Int()).UTC()
		r.acks = append(r.acks, a)
	}

	r.cmd = d.Rest
	kind, body := d.Byte(), d.Bytes()
	if err := d.End(); err != nil {
		return r, nil, err
	}
	if len(r.cmd) > maxCommand {
		return r, nil, fmt.Errorf("a command of %d bytes", len(r.cmd))
	}
	if c, err = catalog.ParseCommand(kind, body); err != nil {
		return r, nil, err
	}

	if r.cmd, err = catalog.AppendCommand(nil, c); err != nil {
		return r, nil, err
	}
	if !bytes.Equal(appendRequest(nil, r), data) {
		return r, nil, errors.New("forwarded proposal is not in canonical form")
	}
	return r, c, nil
}

// answer is the response to a request.
type answer struct {
	catalog.Result
	moved  bool   // true if the responding node is not the leader
	leader Member // the leader known to the responding node; set only if moved is true
}

// sentinels are the errors that errors.Is still recognizes after the leader has sent them to a
// follower. Their order must never change. Adding one requires a new feature level, because an
// older node would reject every error response as malformed.
var sentinels = []error{
	artifact.ErrRefused, artifact.ErrConflict, artifact.ErrMalformed, artifact.ErrUnavailable, artifact.ErrNoQuorum,
	artifact.ErrPolicy, artifact.ErrDamaged, artifact.ErrStale, fs.ErrNotExist, ErrTooFewAcks,
	catalog.ErrRemoved, catalog.ErrClone, catalog.ErrNameTaken,
}

// remoteError is an error from a peer.
type remoteError struct {
	text string
	is   []error
}

func (e *remoteError) Error() string   { return e.text }
func (e *remoteError) Unwrap() []error { return e.is }

func appendOutcome(b []byte, err error) []byte {
	if err == nil {
		return artifact.AppendString(append(b, 0), "")
	}

	classes := uint64(1) << len(sentinels)
	for i, s := range sentinels {
		if errors.Is(err, s) {
			classes |= 1 << i
		}
	}
	return artifact.AppendString(binary.AppendUvarint(b, classes), err.Error())
}

func decodeOutcome(d *artifact.Decoder) error {
	classes, text := uint64(d.Int()), d.Text()
	if classes == 0 && text == "" {
		return nil
	}
	if classes>>len(sentinels) != 1 {
		d.Fail("malformed classes %#x", classes)
		return nil
	}

	e := &remoteError{text: text}
	for i, s := range sentinels {
		if classes&(1<<i) != 0 {
			e.is = append(e.is, s)
		}
	}
	return e
}

func appendAnswer(b []byte, a answer) ([]byte, error) {
	b = append(b, forwardFormat)
	if a.moved {
		return artifact.AppendString(artifact.AppendString(append(b, 1), a.leader.ID), a.leader.Address), nil
	}

	b = append(b, 0, byte(toInt(a.Forked)))
	b = binary.AppendUvarint(b, a.Index)
	b = appendOutcome(b, a.Err)

	if a.Manifest.Module.Path == "" {
		return artifact.AppendOptional(b, nil), nil
	}
	m, err := a.Manifest.AppendBinary(nil)
	if err != nil {
		return nil, err
	}
	return artifact.AppendOptional(b, m), nil
}

func parseAnswer(data []byte) (a answer, err error) {
	d := artifact.Decoder{Rest: data}
	if f := d.Byte(); f != forwardFormat {
		return a, catalog.UnknownFormat("an answer", f, forwardFormat)
	}

	a.moved = d.Flag()
	if a.moved {
		a.leader = Member{ID: d.Text(), Address: d.Text()}
		a.leader.Voter = a.leader.ID != ""
	} else {
		a.Forked = d.Flag()
		a.Index = uint64(d.Int())
		a.Err = decodeOutcome(&d)
		if m := d.Optional(); m != nil && d.Err == nil {
			d.Err = a.Manifest.UnmarshalBinary(m)
		}
	}

	if err := d.End(); err != nil {
		return answer{}, err
	}
	if again, err := appendAnswer(nil, a); err != nil || !bytes.Equal(again, data) {
		return answer{}, errors.New("answer is not in canonical form")
	}
	return a, nil
}
