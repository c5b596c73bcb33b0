package s3

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestKeysAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetches int
		var down error
		ring := &keyring{lock: make(chan struct{}, 1), source: keySource{name: "the role", fetch: func(context.Context) (keys, error) {
			fetches++
			return keys{AccessKeyID: fmt.Sprint(fetches), SecretAccessKey: "s", Expiration: time.Now().Add(time.Hour)}, down
		}}}
		outage := errors.New("outage")
		for _, step := range []struct {
			name    string
			after   time.Duration
			refused bool
			down    error
			want    string // the key, or the error
		}{
			{"first use", 0, false, nil, "1"},
			{"still fresh", 54 * time.Minute, false, nil, "1"},
			{"shortly before the expiry", 2 * time.Minute, false, nil, "2"},
			{"refused", time.Minute, true, nil, "3"},
			{"refused again at once", time.Second, true, nil, "3"},
			{"old keys while the source is down", 56 * time.Minute, false, outage, "3"},
			{"expired", 5 * time.Minute, false, outage, "no credentials from the role: outage"},
			{"the source has a pause", time.Second, false, nil, "no credentials from the role: outage"},
			{"the source is back", fetchPause, false, nil, "6"},
		} {
			time.Sleep(step.after)
			down = step.down
			k, err := ring.get(t.Context(), step.refused)
			if k.AccessKeyID != step.want && fmt.Sprint(err) != step.want {
				t.Fatalf("%s: key %q, %v, want %s", step.name, k.AccessKeyID, err, step.want)
			}
		}
	})
}

func TestHangingSourceDelaysOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ring := &keyring{lock: make(chan struct{}, 1), source: keySource{fetch: func(ctx context.Context) (keys, error) {
			<-ctx.Done()
			return keys{}, ctx.Err()
		}}}
		ring.current.Store(&keys{AccessKeyID: "old", Expiration: time.Now().Add(time.Minute)})
		first := make(chan error)
		go func() { _, err := ring.get(t.Context(), false); first <- err }()
		synctest.Wait()
		start := time.Now()
		if k, err := ring.get(t.Context(), false); err != nil || k.AccessKeyID != "old" || time.Since(start) > 0 {
			t.Errorf("the second request gets %q, %v after %v", k.AccessKeyID, err, time.Since(start))
		}
		if err := <-first; err != nil {
			t.Error(err)
		}
	})
}

func TestUselessKeysAreRefused(t *testing.T) {
	for want, k := range map[string]keys{
		"has no keys":     {},
		"check the clock": {AccessKeyID: "a", SecretAccessKey: "s", Expiration: time.Unix(1, 0)},
	} {
		ring := &keyring{lock: make(chan struct{}, 1), source: keySource{fetch: func(context.Context) (keys, error) { return k, nil }}}
		if _, err := ring.get(t.Context(), false); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
