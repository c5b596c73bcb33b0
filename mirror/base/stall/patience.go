package stall

import "time"

// A load balancer or the client's kernel can buffer megabytes of a response, and takes more only when
// the client has read much of that. So a client that has taken many bytes may seem silent for longer.
const (
	// ClientSilence is how long a client may send no byte of an upload, or take none of a small response.
	ClientSilence = time.Minute

	patienceStep = 2 << 20 // a client may be silent for one ClientSilence for each such number of bytes
	maxPatience  = 5 * time.Minute
	// maxSharedPatience applies to a whole HTTP/2 connection. Its receiver slows a stream with flow
	// control, and keeps reading the connection.
	maxSharedPatience = 2 * time.Minute
)

// patience returns how long a client that has taken sent bytes may be silent or too slow.
func patience(sent int64) time.Duration {
	steps := (sent + patienceStep/2) / patienceStep
	return min(max(ClientSilence*time.Duration(steps), ClientSilence), maxPatience)
}

// errAfter returns an [*Error] if the transfer has been silent or too slow for d, which must be at
// least Period.
func (m *Meter) errAfter(d time.Duration) error {
	switch {
	case m.silent >= d:
		return &Error{Waited: d}
	case m.waited >= d:
		return &Error{Bytes: m.bytes, Waited: m.waited}
	}
	return nil
}
