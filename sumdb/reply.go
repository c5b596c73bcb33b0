package sumdb

import (
	"net/http"
	"strconv"
)

// Header values that replies share. They must not be changed.
var (
	typeText       = []string{"text/plain; charset=UTF-8"}
	typeBinary     = []string{"application/octet-stream"}
	fullTileLength = []string{strconv.Itoa(tileBytes)}
)

// reply is an immutable 200 response.
type reply struct {
	body        []byte
	note        []byte // the tree head that follows body in a lookup; many replies share it
	contentType []string
	cacheFor    []string // the value of the Cache-Control header
	length      []string
}

func newReply(body []byte, contentType, cacheFor []string) reply {
	length := fullTileLength
	if len(body) != tileBytes {
		length = []string{strconv.Itoa(len(body))}
	}
	return reply{
		body:        body,
		contentType: contentType,
		cacheFor:    cacheFor,
		length:      length,
	}
}

// withNote returns a reply that sends the note after the body, without copying it.
func (a reply) withNote(note []byte) reply {
	a.note = note
	a.length = []string{strconv.Itoa(len(a.body) + len(note))}
	return a
}

func (a reply) send(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h["Content-Type"] = a.contentType
	h["Cache-Control"] = a.cacheFor
	h["Content-Length"] = a.length

	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return
	}

	_, _ = w.Write(a.body) // on failure, the client sees a truncated body
	if len(a.note) > 0 {
		_, _ = w.Write(a.note)
	}
}
