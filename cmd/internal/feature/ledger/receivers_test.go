package ledger

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/guard/exposure"
	"modmirror/mirror/guard/ledger"
)

// oneWebhookDown is a transport on which only the host down.example fails.
type oneWebhookDown struct{}

func (oneWebhookDown) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host == "down.example" {
		return &http.Response{StatusCode: http.StatusServiceUnavailable, Body: http.NoBody}, nil
	}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

func TestFailingReceiverIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Recorder{config: RecorderConfig{Transport: oneWebhookDown{}}}
		for _, target := range []string{"https://up.example/", "https://down.example/secret"} {
			n, err := ledger.NewNotifier(target)
			if err != nil {
				t.Fatal(err)
			}
			s.notifiers = append(s.notifiers, n)
		}

		for i, r := range s.Receivers() {
			if err := r.Send(t.Context(), exposure.Event{}); (err != nil) != (i == 1) {
				t.Errorf("Send to receiver %d = %v, want an error only from the second", i+1, err)
			}
		}

		var got problem.List
		s.receiverProblems(&got)
		if len(got) != 1 || !strings.HasPrefix(got[0].Text, "receiver 2 ") || strings.Contains(got[0].Text, "secret") {
			t.Errorf("got the problems %q, want one about receiver 2, without its URL", got.Lines())
		}
	})
}
