package resolve

import (
	"hash/maphash"
	"strconv"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/choose"
)

// Answer is a list or an info, with the body that a client would get. Requests share it, so it must not
// be changed.
type Answer struct {
	choose.Reply
	Info artifact.RevInfo // zero for a list

	Body      []byte
	Length    []string // value of the Content-Length header, so that a cache hit need not allocate it
	Hash      uint64   // of Body, for the same reason; it differs between processes
	Staleness artifact.Staleness
}

// NewList formats a list, followed by the lines of its notes.
func NewList(list choose.Reply, notes string) *Answer {
	body := append(artifact.FormatList(list.Versions), notes...)
	return newAnswer(list, artifact.RevInfo{}, body)
}

// NewInfo formats an info.
func NewInfo(info artifact.RevInfo) *Answer { return newInfo(info, info.JSON()) }

// parseInfo returns the Answer for an info that was stored.
func parseInfo(body []byte) (*Answer, error) {
	info, err := artifact.ParseInfo(body)
	if err != nil {
		return nil, err
	}
	return newInfo(info, body), nil
}

func newInfo(info artifact.RevInfo, body []byte) *Answer {
	return newAnswer(choose.Reply{Latest: info.Version}, info, body)
}

func newAnswer(reply choose.Reply, info artifact.RevInfo, body []byte) *Answer {
	length := []string{strconv.Itoa(len(body))}
	return &Answer{Reply: reply, Info: info, Body: body, Length: length, Hash: maphash.Bytes(bodySeed, body)}
}

var bodySeed = maphash.MakeSeed()

// infoIn returns the info in a last response. That of a 404, or of no response, is the zero value.
func infoIn(body []byte) artifact.RevInfo {
	info, _ := artifact.ParseInfo(body)
	return info
}

// As returns the answer with the given staleness. A nil Answer returns nil.
func (a *Answer) As(s artifact.Staleness) *Answer {
	if a == nil || a.Staleness == s {
		return a
	}

	other := *a
	other.Staleness = s
	return &other
}

// Cost returns the answer's approximate memory use, in bytes.
func (a *Answer) Cost() int64 {
	const structSize = 256

	n := structSize + int64(cap(a.Body)+len(a.Info.Origin)) + costOf(a.Versions)
	if len(a.Unlisted) > 0 { // otherwise Versions is Listed
		n += stringSize * int64(cap(a.Listed)+cap(a.Unlisted))
	}
	return n
}

const stringSize = 16

func costOf(versions []string) int64 {
	n := stringSize * int64(cap(versions))
	for _, v := range versions {
		n += int64(len(v)+7) &^ 7 // allocations are multiples of 8 bytes
	}
	return n
}
