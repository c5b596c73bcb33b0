package web

import (
	"bytes"
	"context"
	"net/http"
	"reflect"
	"sync"
	"time"

	"modmirror/mirror/web/layout"
)

const (
	eventsEvery    = 2 * time.Second        // time between two polls of the cluster's state
	eventsGap      = 250 * time.Millisecond // minimum time between two updates
	heartbeatEvery = 15 * time.Second       // heartbeat, so that proxies keep an idle stream open
	streamQueue    = 8                      // frames that may wait for a slow reader
	writeTimeout   = 10 * time.Second       // timeout for writing one frame
	maxStreamAge   = time.Hour              // then the browser reconnects, possibly to another node
)

// hub feeds all event streams.
type hub struct {
	page  *Page
	slots *layout.Slots // limits the open streams

	mu      sync.Mutex // guards the next three fields
	streams map[*stream]bool
	running bool   // feed is running
	latest  []byte // first frame for a new stream; nil: not rendered yet

	stop    context.Context // canceled by Page.Close, which holds mu
	end     context.CancelFunc
	feeding sync.WaitGroup
}

// stream is the queue of one reader. The hub closes frames when it drops the stream.
type stream struct {
	frames chan []byte
	free   func() // frees its slot
}

func newHub(p *Page, s *layout.Slots) *hub {
	h := &hub{page: p, slots: s, streams: make(map[*stream]bool)}
	h.stop, h.end = context.WithCancel(context.Background())
	return h
}

// join adds a stream, and starts feed if it is not running.
func (h *hub) join(r *http.Request) (*stream, error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.stop.Err() != nil {
		return nil, layout.Errorf(http.StatusServiceUnavailable, "this node is about to stop; reload the page")
	}
	free, err := h.slots.Take(r)
	if err != nil {
		return nil, err
	}

	s := &stream{make(chan []byte, streamQueue), free}
	h.streams[s] = true
	if h.latest != nil {
		s.frames <- h.latest
	}

	if !h.running {
		h.running = true
		h.feeding.Go(h.feed)
	}
	return s, nil
}

// leave removes a stream, unless the hub has dropped it already.
func (h *hub) leave(s *stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(s)
}

// drop removes a stream if it is still there. The caller holds mu.
func (h *hub) drop(s *stream) {
	if h.streams[s] {
		delete(h.streams, s)
		s.free()
	}
}

// publish queues a frame for every stream, and reports whether any stream is left. It drops a
// stream whose queue is full. The browser then reconnects and gets the current state.
func (h *hub) publish(frame, latest []byte) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if latest != nil {
		h.latest = latest
	}
	for s := range h.streams {
		if frame == nil {
			break
		}
		select {
		case s.frames <- frame:
		default:
			h.drop(s)
			close(s.frames)
		}
	}

	if len(h.streams) == 0 {
		h.running, h.latest = false, nil // latest would be stale for the next reader
	}
	return h.running
}

// Close ends all event streams and refuses new ones. The other pages are still served.
func (p *Page) Close() {
	h := p.hub
	h.mu.Lock()
	h.end()
	for s := range h.streams {
		h.drop(s)
		close(s.frames)
	}
	h.mu.Unlock()

	h.feeding.Wait()
}

// sentState is the content of the last update.
type sentState struct {
	cluster Cluster
	events  []Event
	valid   bool // false before the first update
}

// feed publishes the changes of the health page until no stream is left.
func (h *hub) feed() {
	tick := time.NewTicker(eventsEvery)
	defer tick.Stop()

	var last sentState
	beat := time.Now()
	for {
		events, more := h.page.config.Source.Events()
		frame, latest := h.render(&last, h.page.publicEvents(events))
		if frame == nil && time.Since(beat) >= heartbeatEvery {
			frame = []byte(": still here\n\n")
		}
		if frame != nil {
			beat = time.Now()
		}

		if !h.publish(frame, latest) {
			return
		}

		select {
		case <-h.stop.Done():
			return
		case <-tick.C:
			continue
		case <-more:
		}

		// After a new event, wait a little, so that a burst of events causes one update.
		select {
		case <-h.stop.Done():
			return
		case <-time.After(eventsGap):
		}
	}
}

// render returns a frame with the parts that changed since last, or nil, and a frame with all
// parts for new streams.
func (h *hub) render(last *sentState, events []Event) (frame, latest []byte) {
	c, err := h.page.clusterCache.cluster(h.stop, h.page)
	if err != nil {
		return nil, nil // timed out; feed tries again soon
	}

	now := h.page.now().UTC()
	parts := []struct {
		name string
		data any
		same bool
	}{
		{"live", h.page.live(now, c), reflect.DeepEqual(c, last.cluster)},
		{"recent", recent{"", now, events}, reflect.DeepEqual(events, last.events)},
	}

	for _, part := range parts {
		one := h.page.event(part.name, part.data)
		latest = append(latest, one...)
		if !part.same || !last.valid {
			frame = append(frame, one...)
		}
	}

	*last = sentState{c, events, true}
	return frame, latest
}

// event renders the named template as a server-sent event of the same name.
func (p *Page) event(name string, data any) []byte {
	var html, out bytes.Buffer
	if err := templates.Execute(&html, name, data); err != nil {
		return nil // a request for the page reports the error
	}

	out.WriteString("event: " + name + "\n")
	text := bytes.ReplaceAll(html.Bytes(), []byte{'\r'}, []byte{' '}) // CR would also end a line
	for line := range bytes.Lines(text) {
		line = bytes.TrimSpace(line)
		if len(line) > 0 {
			out.WriteString("data: " + string(line) + "\n")
		}
	}
	out.WriteByte('\n')
	return out.Bytes()
}

// serveEvents sends events until the reader leaves.
func (p *Page) serveEvents(w http.ResponseWriter, r *http.Request) error {
	s, err := p.hub.join(r)
	if err != nil {
		return err
	}
	defer p.hub.leave(s)

	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store, no-transform")
	h.Set("X-Accel-Buffering", "no") // tells nginx not to buffer the stream
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return nil
	}

	life := time.NewTimer(maxStreamAge)
	defer life.Stop()

	frame := []byte("retry: 3000\n\n")
	for sendFrame(w, frame) {
		select {
		case next, ok := <-s.frames:
			if !ok {
				return nil
			}
			frame = next
		case <-life.C:
			return nil
		case <-r.Context().Done():
			return nil
		}
	}
	return nil
}

// sendFrame writes and flushes a frame, and reports whether that succeeded in time.
func sendFrame(w http.ResponseWriter, frame []byte) bool {
	rc := http.NewResponseController(w)
	_ = rc.SetWriteDeadline(time.Now().Add(writeTimeout)) // not every writer has deadlines
	if _, err := w.Write(frame); err != nil {
		return false
	}
	return rc.Flush() == nil
}
