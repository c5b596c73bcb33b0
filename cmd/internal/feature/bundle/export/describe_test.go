package export

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/auth/private"
)

// deadlineWriter sets a deadline with each write, as the internal port does.
type deadlineWriter struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *deadlineWriter) Write(p []byte) (int, error) {
	w.deadline = time.Now().Add(30 * time.Second)
	return w.ResponseRecorder.Write(p)
}

func (w *deadlineWriter) SetWriteDeadline(at time.Time) error {
	w.deadline = at
	return nil
}

// Over HTTP/2, a deadline that stays set resets the stream while the next answer waits for a slow git host.
func TestAnswerLeavesNoWriteDeadline(t *testing.T) {
	entries, err := private.New(private.Entry{Match: "corp.example", Served: true})
	if err != nil {
		t.Fatal(err)
	}

	w := &deadlineWriter{ResponseRecorder: httptest.NewRecorder()}
	request := strings.NewReader(`{"wants":[{"module":{"Path":"corp.example/lib"}}]}`)
	(&Server{Private: entries}).Describe(w, httptest.NewRequest(http.MethodPost, "/", request))

	if !strings.Contains(w.Body.String(), `"private":true`) || !w.deadline.IsZero() {
		t.Errorf("got %q and the deadline %v, want an answer and no deadline", w.Body, w.deadline)
	}
}
