package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/textproto"
	"time"

	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// A request can wait for a transfer that takes hours: the node downloads a zip for its peer, or
// receives one from it. If the request has progressHeader, the node reports each progress in an
// interim response, so that the peer can tell slow from stalled:
//
//	HTTP/1.1 102 Processing
//	Modmirror-Progress: {"stage":"download","bytes":1048576,"size":73400320}
const progressHeader = "Modmirror-Progress"

// progressWriter reports the progress of a handler until the handler begins its response.
type progressWriter struct {
	http.ResponseWriter
	stop func() // returns when the reports no longer use the ResponseWriter
}

// reportProgress begins to report the progress of ctx. The caller must call the result's stop.
func reportProgress(ctx context.Context, w http.ResponseWriter) *progressWriter {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})

	go func() {
		defer close(done)

		var reported stall.Progress
		for task.Sleep(ctx, stall.ReportEvery) {
			latest := stall.Latest(ctx)
			if latest == reported {
				continue
			}

			reported = latest
			writeProgress(w, latest)
		}
	}()

	return &progressWriter{ResponseWriter: w, stop: func() {
		cancel()
		<-done
	}}
}

func writeProgress(w http.ResponseWriter, p stall.Progress) {
	text, _ := json.Marshal(p) // strings and numbers cannot fail
	h := w.Header()
	h.Set(progressHeader, string(text))
	defer h.Del(progressHeader)

	// If the stream is reset, HTTP/2 may still read the map after WriteHeader has returned. It works on
	// a copy if it must remove this field, which an interim response may not have.
	h.Set("Content-Length", "0")
	defer h.Del("Content-Length")

	w.WriteHeader(http.StatusProcessing)
}

// Unwrap ends the reports, and returns the underlying writer.
func (w *progressWriter) Unwrap() http.ResponseWriter {
	w.stop()
	return w.ResponseWriter
}

func (w *progressWriter) Header() http.Header         { return w.Unwrap().Header() }
func (w *progressWriter) WriteHeader(status int)      { w.Unwrap().WriteHeader(status) }
func (w *progressWriter) Write(p []byte) (int, error) { return w.Unwrap().Write(p) }

// passProgress returns the function that passes interim responses to [Request.Progress].
func passProgress(report func(stall.Progress)) func(int, textproto.MIMEHeader) error {
	return func(_ int, h textproto.MIMEHeader) error {
		p := stall.Progress{At: time.Now()}
		if err := json.Unmarshal([]byte(h.Get(progressHeader)), &p); err != nil {
			return fmt.Errorf("malformed %s: %w", progressHeader, err)
		}
		report(p)
		return nil
	}
}

// whileQueued keeps the budgets of ctx from expiring until stop is called. It is for the wait for a
// bulk connection, which the transfers ahead hold only for as long as they make progress.
func whileQueued(ctx context.Context) (stop func()) {
	const every = 2 * defaultHandshakeTimeout // so a dial to a dead node never counts
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for task.Sleep(ctx, every) {
			p := stall.Latest(ctx)
			p.At = time.Now()
			stall.Report(ctx, p)
		}
	}()
	return stop
}
