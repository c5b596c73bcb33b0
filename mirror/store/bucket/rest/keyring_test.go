package rest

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
		ring := NewKeyring(Source{Name: "the role", Fetch: func(context.Context) (Credential, error) {
			fetches++
			return Credential{ID: fmt.Sprint(fetches), Secret: "s", Expires: time.Now().Add(time.Hour)}, down
		}})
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
			if k.ID != step.want && fmt.Sprint(err) != step.want {
				t.Fatalf("%s: key %q, %v, want %s", step.name, k.ID, err, step.want)
			}
		}
	})
}

func TestHangingSourceDelaysOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ring := NewKeyring(Source{Fetch: func(ctx context.Context) (Credential, error) {
			<-ctx.Done()
			return Credential{}, ctx.Err()
		}})
		ring.current.Store(&Credential{ID: "old", Expires: time.Now().Add(time.Minute)})
		first := make(chan error)
		go func() { _, err := ring.get(t.Context(), false); first <- err }()
		synctest.Wait()
		start := time.Now()
		if k, err := ring.get(t.Context(), false); err != nil || k.ID != "old" || time.Since(start) > 0 {
			t.Errorf("the second request gets %q, %v after %v", k.ID, err, time.Since(start))
		}
		if err := <-first; err != nil {
			t.Error(err)
		}
	})
}

func TestExpiredCredentialIsRefused(t *testing.T) {
	ring := NewKeyring(Source{Fetch: func(context.Context) (Credential, error) {
		return Credential{Token: "t", Expires: time.Unix(1, 0)}, nil
	}})
	if _, err := ring.get(t.Context(), false); !strings.Contains(fmt.Sprint(err), "check the clock") {
		t.Errorf("got %v, want advice about the clock", err)
	}
}
