package edge

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// A job with a token that the edge has not seen waits for a centre that returns. If the centre
// stays away, only the first job waits.
func TestNewTokenWhileTheCentreIsAway(t *testing.T) {
	for name, fault := range map[string]func(*http.Request) (*http.Response, error){
		"down": down, "silent": silent, "a balancer without backends": status(http.StatusNotFound), "503": status(503),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				centre := newCentre(t)
				s := startSite(t, centre, t.TempDir(), func(c *Config) { c.RetryFor = retry.DefaultWindow })
				verify := func(token string) (time.Duration, error) {
					start := time.Now()
					err := retry.Loop{Window: retry.DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
						_, err := s.Verify(ctx, token)
						return err
					})
					return time.Since(start), err
				}
				pass(time.Minute)

				centre.answerWith(fault)
				time.AfterFunc(30*time.Second, func() { centre.answerWith(nil) })
				if took, err := verify(ciToken); err != nil {
					t.Errorf("in an outage of 30 s, after %v: %v", took, err)
				}
				pass(time.Minute)

				centre.answerWith(fault)
				for _, most := range []time.Duration{50 * time.Second, 3 * time.Second} {
					if took, err := verify(devToken); !errors.Is(err, artifact.ErrUnavailable) || took > most {
						t.Errorf("in a long outage, after %v: %v", took, err)
					}
				}
			})
		})
	}
}
