package cli

import (
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
)

func TestRequestsPrintTheSummaryFirstAndTextAsText(t *testing.T) {
	const hostile = "a\x1b[2J\nb"
	steps := []api.RequestStep{
		{Step: "sumdb", Node: "n2", Seconds: 48, Joined: hostile}, {Step: "sumdb", Node: "n1", Seconds: 40.2},
		{Step: "other", Node: "n1", Seconds: 2.8}, {Step: "commit", Node: "n2", Seconds: 0.2},
	}
	list := api.RequestList{Seconds: 91.2, Steps: steps, Requests: []api.ListedRequest{
		{ID: hostile, Client: hostile, Method: hostile, Path: hostile, Error: hostile, Steps: steps},
	}}

	for _, q := range []api.RequestQuery{{Client: "ci"}, {ID: "ci"}} {
		var out strings.Builder
		if err := printRequests(&out, q, list); err != nil {
			t.Fatal(err)
		}
		const want = "ci waited 91s in 1 request, 0 failed: sumdb 88s (n2 48s, n1 40s), other 3s\n"
		if got := out.String(); !strings.HasPrefix(got, want) || strings.Contains(got, "\x1b") || strings.Contains(got, "\nb") {
			t.Errorf("%+v: got %q, want the first line %q, and no control character of a client", q, got, want)
		}
	}
}

func TestRequestsSendTimesWithTheirZone(t *testing.T) {
	now := time.Date(2026, 3, 10, 15, 0, 0, 0, time.FixedZone("", 2*3600))
	for text, want := range map[string]string{
		"14:02":     "2026-03-10T14:02:00+02:00",
		"2:02 pm":   "2026-03-10T14:02:00+02:00",
		"12:02 UTC": "2026-03-10T12:02:00Z",
		"2h ago":    "2h ago",
		"":          "",
	} {
		if got := withZone(text, now); got != want {
			t.Errorf("withZone(%q) = %q, want %q", text, got, want)
		}
	}
}
