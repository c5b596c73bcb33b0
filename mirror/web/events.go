package web

import (
	"bytes"
	"context"
	"net/http"
	"reflect"
	"sync"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/web/layout"
)

// The health page updates itself through server-sent events. While any browser is connected, one
// goroutine (hub.feed) polls the cluster's state and renders the parts of the page that have
// changed. It queues the resulting bytes, called a frame, on every browser's stream. The request
// handler of each stream (serveEvents) writes them out.

const (
	pollInterval = 2 * time.Second        // how often the cluster's state is polled
	minUpdateGap = 250 * time.Millisecond // minimum time between two updates
	// heartbeatInterval is how often an idle stream gets a heartbeat, so that proxies do not close
	// it.
	heartbeatInterval = 15 * time.Second
	streamQueue       = 8         // maximum number of frames queued for a slow client
	maxStreamAge      = time.Hour // older streams are closed; the browser reconnects, maybe to another node
)

// hub broadcasts updates of the health page to all open event streams.
type hub struct {
	page  *Page
	slots *layout.Slots // limits the open streams

	mu      sync.Mutex // guards the next three fields
	streams map[*stream]bool
	running bool // whether the feed goroutine is running
	// snapshot is the complete current state of the health page, which every new stream receives
	// first. It is nil until that state has been rendered.
	snapshot []byte

	// ctx is cancelled when the hub shuts down. Page.Close cancels it while holding mu.
	ctx     context.Context
	cancel  context.CancelFunc
	feeding sync.WaitGroup // tracks the feed goroutine
}

// stream queues the frames for one client. The hub closes the channel when it drops the stream.
type stream struct {
	frames chan []byte
	free   func() // releases the stream's slot in hub.slots
}

func newHub(p *Page, s *layout.Slots) *hub {
	h := &hub{page: p, slots: s, streams: make(map[*stream]bool)}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return h
}

// join adds a stream, and starts the feed goroutine if it is not running.
func (h *hub) join(r *http.Request) (*stream, error) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.ctx.Err() != nil {
		return nil, layout.Errorf(http.StatusServiceUnavailable, "this node is about to stop; reload the page")
	}
	free, err := h.slots.Take(r)
	if err != nil {
		return nil, err
	}

	s := &stream{frames: make(chan []byte, streamQueue), free: free}
	h.streams[s] = true
	if h.snapshot != nil {
		s.frames <- h.snapshot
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
//
// If frame is nil, nothing is queued. If snapshot is not nil, it replaces h.snapshot.
func (h *hub) publish(frame, snapshot []byte) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if snapshot != nil {
		h.snapshot = snapshot
	}
	if frame != nil {
		for s := range h.streams {
			select {
			case s.frames <- frame:
			default:
				h.drop(s)
				close(s.frames)
			}
		}
	}

	if len(h.streams) == 0 {
		h.running = false
		h.snapshot = nil // without the feed goroutine, h.snapshot would go stale
	}
	return h.running
}

// Close ends all event streams and refuses new ones. The other pages are still served.
func (p *Page) Close() {
	h := p.hub
	h.mu.Lock()
	h.cancel()
	for s := range h.streams {
		h.drop(s)
		close(s.frames)
	}
	h.mu.Unlock()

	h.feeding.Wait()
}

// sentState records what was last sent to the browsers, so that unchanged parts are not sent again.
type sentState struct {
	cluster Cluster
	events  []Event
	valid   bool // false until the first update has been sent
}

// feed publishes updates to the health page until the last stream is closed.
func (h *hub) feed() {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	var last sentState
	lastFrameAt := time.Now()
	for {
		events, eventAdded := h.page.config.Source.Events()
		frame, snapshot := h.render(&last, h.page.publicEvents(events))
		if frame == nil && time.Since(lastFrameAt) >= heartbeatInterval {
			frame = []byte(": still here\n\n")
		}
		if frame != nil {
			lastFrameAt = time.Now()
		}

		if !h.publish(frame, snapshot) {
			return
		}

		select {
		case <-h.ctx.Done():
			return
		case <-tick.C:
			continue
		case <-eventAdded:
		}

		// After a new event, wait a little, so that a burst of events causes one update.
		if !task.Sleep(h.ctx, minUpdateGap) {
			return
		}
	}
}

// render returns two updates of the health page, encoded as server-sent events. The first contains
// the parts of the page that changed since the previous call, and is nil if none did. The second
// contains all parts, for new streams.
func (h *hub) render(last *sentState, events []Event) (frame, snapshot []byte) {
	c, err := h.page.cluster(h.ctx)
	if err != nil {
		return nil, nil // timed out; feed tries again soon
	}

	now := h.page.now().UTC()
	clusterPart := h.page.renderEvent("live", h.page.clusterViewOf(now, c))
	eventsPart := h.page.renderEvent("recent", eventsView{Now: now, Events: events})

	if !last.valid || !reflect.DeepEqual(c, last.cluster) {
		frame = append(frame, clusterPart...)
	}
	if !last.valid || !reflect.DeepEqual(events, last.events) {
		frame = append(frame, eventsPart...)
	}

	*last = sentState{cluster: c, events: events, valid: true}
	return frame, append(clusterPart, eventsPart...)
}

// renderEvent renders the named template as a server-sent event of the same name.
func (p *Page) renderEvent(name string, data any) []byte {
	var html, out bytes.Buffer
	if err := templates.Execute(&html, name, data); err != nil {
		return nil // skip the update; loading the full page reports the same error
	}

	out.WriteString("event: " + name + "\n")
	text := bytes.ReplaceAll(html.Bytes(), []byte{'\r'}, []byte{' '}) // in an event stream, CR is a line terminator
	for line := range bytes.Lines(text) {
		line = bytes.TrimSpace(line)
		if len(line) > 0 {
			out.WriteString("data: " + string(line) + "\n")
		}
	}
	out.WriteByte('\n')
	return out.Bytes()
}

// serveEvents streams events until the client disconnects, or the stream expires or is dropped.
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

	expiry := time.NewTimer(maxStreamAge)
	defer expiry.Stop()

	frame := []byte("retry: 3000\n\n")
	for sendFrame(w, frame) {
		select {
		case next, ok := <-s.frames:
			if !ok {
				return nil
			}
			frame = next
		case <-expiry.C:
			return nil
		case <-r.Context().Done():
			return nil
		}
	}
	return nil
}

// sendFrame writes and flushes a chunk of the event stream, and reports whether that succeeded.
func sendFrame(w http.ResponseWriter, frame []byte) bool {
	if _, err := w.Write(frame); err != nil {
		return false
	}
	return http.NewResponseController(w).Flush() == nil
}
