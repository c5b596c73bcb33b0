package advisory

import (
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/base/stall/stalltest"
)

func TestSlowFeedArrivesUnlessItTrickles(t *testing.T) {
	feed := `[{"id":"GO-1","affected":[{"package":{"ecosystem":"Go","name":"example.com/m"},"versions":["1.0.0"]}]}]` +
		strings.Repeat(" ", 1_500_000)

	for rate, arrives := range map[int]bool{2000: true, 500: false} {
		synctest.Test(t, func(t *testing.T) {
			feeds := Open(Config{Dir: t.TempDir(), Transport: stalltest.SlowSource{Data: feed, Rate: rate}})
			if _, err := feeds.Load(t.Context(), "https://feeds.test/all.json"); (err == nil) != arrives {
				t.Errorf("%d bytes a second: got %v, want success: %v", rate, err, arrives)
			}
		})
	}
}
