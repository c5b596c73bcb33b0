package stall

import (
	"cmp"
	"net/http"
	"sync"
	"time"
)

// The streams of an HTTP/2 connection take turns, and each write becomes one frame. Large frames
// save CPU time, but on a slow link they leave the other streams silent until their client gives up.
const (
	minFrame = 8 << 10
	maxFrame = 128 << 10
)

// frameSize returns a size with which each stream gets two turns a second at the connection's recent
// rate. It leaves room for a few streams that have yet to begin.
func frameSize(c *Conn) int {
	const turnsPerSecond, minStreams = 2, 8
	share := c.rate() / max(c.streams.Load(), minStreams)
	return int(min(max(share/turnsPerSecond, minFrame), maxFrame))
}

// shortBody is the size up to which net/http sends a body only after the handler has returned,
// together with its length and the end of the stream.
const shortBody = 4 << 10

// WatchStreams resets an HTTP/2 stream whose response has stalled. A client can stop reading one
// stream, and a [Conn] does not see that. The time in which the connection itself is busy does not
// count against a stream, so any number of them can share a slow link.
func WatchStreams(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// A plain port speaks only HTTP/1, but passes on the preface of HTTP/2 as a request of version 2.
		conn, _ := r.Context().Value(connKey{}).(*Conn)
		if r.ProtoMajor == 1 || conn == nil {
			next.ServeHTTP(w, r)
			return
		}

		conn.streams.Add(1)
		defer conn.streams.Add(-1)

		s := &stream{ResponseWriter: w, conn: conn}
		next.ServeHTTP(s, r)
		if r.Context().Err() == nil {
			s.finish()
		}
	})
}

// stream is the response writer of WatchStreams.
type stream struct {
	http.ResponseWriter
	conn      *Conn
	unflushed int64 // the bytes written since the last flush

	mu         sync.Mutex // guards the fields below
	meter      Meter
	timer      *time.Timer
	start      time.Time     // of the running write, or zero
	busyBefore time.Duration // the connection's busy time at start
	err        error         // why the stream was reset
}

func (s *stream) Write(p []byte) (total int, err error) {
	for {
		frame := p[total:]
		if len(frame) > minFrame {
			frame = frame[:min(len(frame), frameSize(s.conn))]
		}

		s.beginWrite()
		n, err := s.ResponseWriter.Write(frame)
		err = s.endWrite(n, err)

		total += n
		s.unflushed += int64(n)
		if err != nil || total == len(p) {
			return total, err
		}
	}
}

// FlushError implements the Flush method of [http.ResponseController].
func (s *stream) FlushError() error {
	s.unflushed = 0
	s.beginWrite()
	return s.endWrite(0, http.NewResponseController(s.ResponseWriter).Flush())
}

// Unwrap lets http.ResponseController find the stream.
func (s *stream) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// finish bounds the wait for the bytes that net/http has buffered.
func (s *stream) finish() {
	switch {
	case s.unflushed > shortBody:
		_ = s.FlushError() // the client sees the reset
	case s.unflushed > 0:
		s.setTimeout(readerSilence)
	}
}

func (s *stream) beginWrite() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.start, s.busyBefore = time.Now(), s.conn.busyTime()
	if s.timer == nil {
		s.timer = time.AfterFunc(drainSilence, s.checkSilence)
	} else {
		s.timer.Reset(drainSilence)
	}
}

// endWrite records the result of a write, and returns its error or the stall that has caused it.
func (s *stream) endWrite(n int, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.timer.Stop()
	s.meter.Add(int64(n), s.waited())
	s.start = time.Time{}

	if err != nil {
		return cmp.Or(s.err, s.conn.err(), err)
	}
	if err := s.meter.readerErr(s.conn.IsDraining()); err != nil {
		s.reset(err)
	}
	return s.err
}

func (s *stream) checkSilence() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.start.IsZero() {
		return
	}
	if err := (&Meter{silent: s.waited()}).readerErr(s.conn.IsDraining()); err != nil {
		s.reset(err)
		return
	}
	s.timer.Reset(retryEvery) // a drain may begin at any time
}

// waited returns how long the running write has waited while the connection was free. The caller
// holds mu.
func (s *stream) waited() time.Duration {
	return max(time.Since(s.start)-(s.conn.busyTime()-s.busyBefore), 0)
}

// reset ends the stream. The caller holds mu.
func (s *stream) reset(cause error) {
	s.err = cause
	s.setTimeout(-time.Second)
}

func (s *stream) setTimeout(d time.Duration) {
	_ = http.NewResponseController(s.ResponseWriter).SetWriteDeadline(time.Now().Add(d)) // cannot fail for HTTP/2
}
