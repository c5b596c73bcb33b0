package edge

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"modmirror/mirror/base/stall/stalltest"
)

func TestLargeCallOutlastsItsTimeoutsOnSlowLink(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		const rate = 2000
		large := strings.Repeat("x", 300*rate)
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			var sent bytes.Buffer
			if _, err := io.Copy(&sent, stalltest.SlowBody{Context: r.Context(), Data: r.Body, Rate: rate}); err != nil {
				return nil, err
			}
			return stalltest.SlowSource{Data: sent.String(), Rate: rate}.RoundTrip(r)
		})

		if _, err := s.call(t.Context(), LedgerPath, slowTimeout, large, new(string)); !errors.Is(err, ErrImpostor) {
			t.Errorf("got %v, want that the whole echo arrives and fails the check of its signature", err)
		}
	})
}
