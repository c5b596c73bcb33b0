package retry

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/task"
)

func TestPartitionDoesNotDelayDetectionOfTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healed := time.Now().Add(28 * time.Second)
		h := NewHost(DefaultWindow, func(ctx context.Context) error {
			if time.Now().After(healed) { // the second partition
				<-ctx.Done()
			}
			task.Sleep(ctx, time.Until(healed))
			return ctx.Err()
		})
		defer h.Close()

		for time.Now().Before(healed) {
			h.Health(probeAfter)
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		if got := h.Health(probeAfter); got.State != Up || got.Latency > time.Millisecond {
			t.Errorf("after the first partition, Health = %+v, want Up without latency", got)
		}

		time.Sleep(silentAfter + time.Millisecond)
		if got := h.Health(0); got.State != Silent {
			t.Errorf("%v into the second partition, Health = %+v, want Silent", silentAfter, got)
		}
	})
}

func TestTLSErrorOfAProbeIsNoOutage(t *testing.T) {
	plain, closed := httptest.NewServer(nil), httptest.NewServer(nil)
	untrusted, outdated := httptest.NewTLSServer(nil), httptest.NewUnstartedServer(nil)
	outdated.TLS = &tls.Config{MaxVersion: tls.VersionTLS11}
	outdated.StartTLS()
	closed.Close()

	for _, server := range []*httptest.Server{closed, plain, untrusted, outdated} {
		defer server.Close()
		health := Health{State: Down, Cause: ProbeResult(http.Get("https://" + server.Listener.Addr().String()))}
		if want := server != closed; health.Cause == nil || health.MayWork() != want {
			t.Errorf("after %v: MayWork = %t, want a failure and %t", health.Cause, health.MayWork(), want)
		}
	}
}
