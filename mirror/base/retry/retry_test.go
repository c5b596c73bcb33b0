package retry

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// server is a host with a schedule of faults, and a client of it as the product builds one.
type server struct {
	host  *Host
	start time.Time

	// answer returns how long the nth request for key takes, and its error. at is the time since
	// the start. The key of a probe is "/".
	answer func(key string, n int, at time.Duration) (time.Duration, error)

	mu            sync.Mutex
	requests      map[string]int
	total         int // without probes
	open, maxOpen int // without probes
}

const never = 24 * time.Hour

func newServer(t *testing.T, answer func(key string, n int, at time.Duration) (time.Duration, error)) *server {
	s := &server{start: time.Now(), answer: answer, requests: map[string]int{}}
	s.host = NewHost(DefaultWindow, func(ctx context.Context) error { return s.serve(ctx, "/") })
	t.Cleanup(s.host.Close)
	return s
}

func (s *server) serve(ctx context.Context, key string) error {
	s.mu.Lock()
	s.requests[key]++
	took, err := s.answer(key, s.requests[key], time.Since(s.start))
	if key != "/" {
		s.total++
		s.open++
		s.maxOpen = max(s.maxOpen, s.open)
	}
	s.mu.Unlock()

	if took > 0 && !task.Sleep(ctx, took) {
		err = ctx.Err()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if key != "/" {
		s.open--
	}
	return err
}

// count returns the number of requests for key.
func (s *server) count(key string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests[key]
}

// once is one attempt.
func (s *server) once(ctx context.Context, key string) error {
	_, err := Ask(ctx, s.host, key, func(ctx context.Context) (int, error) { return 0, s.serve(ctx, key) }, nil)
	return err
}

// get is the request of a client.
func (s *server) get(key string) (time.Duration, error) {
	start := time.Now()
	err := Loop{Window: DefaultWindow}.Do(context.Background(), func(ctx context.Context) error { return s.once(ctx, key) })
	return time.Since(start), err
}

// getAll has n clients ask for a file each, and returns the longest wait and the number of failures.
func (s *server) getAll(prefix string, n int) (longest time.Duration, failed int) {
	var mu sync.Mutex
	var g sync.WaitGroup
	for i := range n {
		g.Go(func() {
			took, err := s.get(fmt.Sprint(prefix, i))
			mu.Lock()
			defer mu.Unlock()
			longest = max(longest, took)
			if err != nil {
				failed++
			}
		})
	}
	g.Wait()
	return longest, failed
}

func status(code int, header ...string) error {
	h := http.Header{}
	for i := 0; i < len(header); i += 2 {
		h.Set(header[i], header[i+1])
	}
	return MarkStatus(fmt.Errorf("status %d: %w", code, artifact.ErrUnavailable), code, h)
}

// outages are the ways in which a whole host fails.
var outages = map[string]func() (time.Duration, error){
	"503":      func() (time.Duration, error) { return time.Millisecond, status(503) },
	"slow 504": func() (time.Duration, error) { return 900 * time.Millisecond, status(504) },
	"429":      func() (time.Duration, error) { return time.Millisecond, status(429, "Retry-After", "2") },
	"reset":    func() (time.Duration, error) { return 0, MarkTransport(io.ErrUnexpectedEOF) },
	"DNS": func() (time.Duration, error) {
		return 0, MarkTransport(fmt.Errorf("%w: %w", &net.DNSError{IsNotFound: true}, artifact.ErrUnavailable))
	},
	"silence": func() (time.Duration, error) { return never, nil },
}

func during(length time.Duration, fault func() (time.Duration, error)) func(string, int, time.Duration) (time.Duration, error) {
	return func(_ string, _ int, at time.Duration) (time.Duration, error) {
		if at < length {
			return fault()
		}
		return 20 * time.Millisecond, nil
	}
}

// All requests succeed soon after the fault ends, and their retries do not flood the host.
func TestFaultOfHalfAMinuteFailsNoRequest(t *testing.T) {
	for name, fault := range outages {
		for _, clients := range []int{1, 2, 50} {
			for _, length := range []time.Duration{time.Second, 12 * time.Second, 30 * time.Second} {
				t.Run(fmt.Sprintf("%s for %v with %d clients", name, length, clients), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						s := newServer(t, during(length, fault))
						longest, failed := s.getAll("file", clients)

						if failed > 0 {
							t.Errorf("failed requests = %d, want 0", failed)
						}
						if limit := length + 10*time.Second; longest > limit {
							t.Errorf("slowest request = %v, want at most %v", longest, limit)
						}
						if limit := 2*clients + int(length/time.Second) + 6; s.total > limit {
							t.Errorf("requests at the host = %d, want at most %d", s.total, limit)
						}
					})
				})
			}
		}
	}
}

// The host returns at the end of the window, and its first answer takes seconds.
func TestLastTrialIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, _ int, at time.Duration) (time.Duration, error) {
			switch {
			case key == "/":
				return 0, nil
			case at < DefaultWindow-3*time.Second:
				return 0, status(503)
			}
			return 4 * time.Second, nil
		})

		if _, failed := s.getAll("file", 50); failed > 0 {
			t.Errorf("%d requests fail", failed)
		}
	})
}

func TestHostThatIsDownCostsNoTime(t *testing.T) {
	for name, fault := range outages {
		for _, clients := range []int{1, 20} {
			synctest.Test(t, func(t *testing.T) {
				s := newServer(t, during(2*time.Minute, fault))
				if longest, failed := s.getAll("first", clients); failed != clients || longest > DefaultWindow+3*time.Second {
					t.Fatalf("%s: %d of %d requests fail, the last after %v", name, failed, clients, longest)
				}

				for _, key := range []string{"first0", "second", "third", "fourth"} {
					if took, err := s.get(key); !errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, io.ErrUnexpectedEOF) || took > 3*time.Second {
						t.Errorf("%s: %s fails after %v with %v", name, key, took, err)
					}
				}

				// No request has seen the host return.
				time.Sleep(3 * time.Minute)
				if longest, failed := s.getAll("later", 20); failed > 0 || longest > time.Second {
					t.Errorf("%s: after the outage, %d requests fail, the last ends after %v", name, failed, longest)
				}
			})
		}
	}
}

func TestFailingHostGetsOneRequestAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, during(time.Hour, func() (time.Duration, error) { return 1500 * time.Millisecond, status(503) }))
		for i := range failingAfter {
			_ = s.once(t.Context(), fmt.Sprint(i))
		}
		if s.getAll("file", 50); s.maxOpen != 1 {
			t.Errorf("the host had %d requests at a time", s.maxOpen)
		}
	})
}

func TestRetryAfter(t *testing.T) {
	for _, c := range []struct {
		code, requests int
	}{{429, 1}, {503, failingAfter}} {
		synctest.Test(t, func(t *testing.T) {
			s := newServer(t, during(time.Minute, func() (time.Duration, error) { return 0, status(c.code, "Retry-After", "60") }))
			for i := range 20 {
				took, err := s.get(fmt.Sprint(i))
				if took > 0 || Of(err).RetryIn() < 50*time.Second {
					t.Errorf("%d: a request waits %v, and is told to return in %v", c.code, took, Of(err).RetryIn())
				}
				time.Sleep(200 * time.Millisecond)
			}
			if s.total != c.requests {
				t.Errorf("%d: the host got %d requests, want %d", c.code, s.total, c.requests)
			}

			time.Sleep(time.Minute)
			if _, err := s.get("late"); err != nil {
				t.Errorf("%d: afterwards: %v", c.code, err)
			}
		})
	}
}

func TestParseRetryAfter(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for in, want := range map[string]time.Duration{
		"": 0, "x": 0, "-5": 0, "0": 0, "120": 2 * time.Minute, "99999999": time.Hour, "99999999999999999999": 0,
		"Fri, 02 Jan 2026 03:05:05 GMT": time.Minute, "Fri, 02 Jan 2026 03:00:00 GMT": 0, "Fri, 02 Jan 2027 03:00:00 GMT": time.Hour,
	} {
		if got := ParseRetryAfter(in, now); got != want {
			t.Errorf("ParseRetryAfter(%q) = %v, want %v", in, got, want)
		}
	}
}

func TestBadFileHoldsBackNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, _ int, _ time.Duration) (time.Duration, error) {
			if key == "bad" {
				return 0, status(500)
			}
			return 0, nil
		})
		if took, err := s.get("bad"); err == nil || took > DefaultWindow+time.Second || s.total > 25 {
			t.Fatalf("the bad file takes %v and %d requests: %v", took, s.total, err)
		}

		if longest, failed := s.getAll("good", 20); failed > 0 || longest > 0 {
			t.Errorf("%d other files fail, the last ends after %v", failed, longest)
		}
		if took, err := s.get("bad"); err == nil || took > 0 {
			t.Errorf("the bad file takes %v again: %v", took, err)
		}
	})
}

func TestBadFileHoldsBackNoOtherIfProbesAlwaysFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, _ int, _ time.Duration) (time.Duration, error) {
			if key == "bad" || key == "/" {
				return 0, status(500)
			}
			return 0, nil
		})
		for range 10 {
			_, _ = s.get("bad")
		}

		if took, err := s.get("good"); err != nil || took > 0 {
			t.Errorf("a working file takes %v: %v", took, err)
		}
	})
}

func TestBrieflyRetriesSlowHostOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		_, _ = Briefly(t.Context(), Loop{Window: DefaultWindow}, func(context.Context) (int, error) {
			attempts++
			time.Sleep(4 * time.Second)
			return 0, status(502)
		})
		if attempts != 2 {
			t.Errorf("got %d attempts, want 2", attempts)
		}
	})
}

func TestBrokenFilesShortenNoOtherWindow(t *testing.T) {
	for name, fails := range map[string]func(n int, at time.Duration) bool{
		"one failure":       func(n int, at time.Duration) bool { return n == 1 && at >= time.Minute },
		"an outage of 20 s": func(_ int, at time.Duration) bool { return at >= time.Minute && at < 80*time.Second },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer(t, func(key string, n int, at time.Duration) (time.Duration, error) {
					if strings.HasPrefix(key, "bad") || fails(n, at) {
						return time.Millisecond, status(500)
					}
					return time.Millisecond, nil
				})
				s.getAll("bad", 5)
				time.Sleep(time.Minute - time.Since(s.start))

				if took, err := s.get("good"); err != nil {
					t.Errorf("a working file fails after %v: %v", took, err)
				}
			})
		})
	}
}

// All bodies stall for 30 s. Those that began to stall in that time never continue.
func TestLateStallIsRetriedWithinTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s *server
		s = newServer(t, func(key string, _ int, at time.Duration) (time.Duration, error) {
			if key == "/" || at >= 30*time.Second {
				return 0, nil
			}
			return s.host.StallTimeout(key, 30*time.Second), Mark(io.ErrUnexpectedEOF)
		})
		attempt := func(key string) error { return s.host.Note(key, s.serve(t.Context(), key)) }
		for i := range failingAfter {
			go attempt(fmt.Sprint("early", i))
		}

		time.Sleep(13 * time.Second)
		err := Loop{Window: DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
			if err := s.host.Admit(ctx, "late"); err != nil {
				return err
			}
			return attempt("late")
		})
		if err != nil {
			t.Errorf("the request fails after %v: %v", time.Since(s.start), err)
		}
	})
}

func TestRefusalNamesNoOtherModule(t *testing.T) {
	h := NewHost(DefaultWindow, nil)
	_ = h.Note("secret", MarkStatus(errors.New("secret: 429"), 429, http.Header{"Retry-After": {"60"}}))

	err := h.Admit(t.Context(), "other")
	if err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "429 Too Many Requests") {
		t.Errorf("Admit = %v", err)
	}
}

func TestStalledAnswerIsAskedForAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, n int, _ time.Duration) (time.Duration, error) {
			if key != "/" && n == 1 {
				return never, nil
			}
			return 0, nil
		})
		if longest, failed := s.getAll("file", 5); failed > 0 || longest > 11*time.Second || s.total != 10 || s.open != 0 {
			t.Errorf("%d requests fail, the last ends after %v; the host got %d, and %d are open", failed, longest, s.total, s.open)
		}
	})
}

func TestFailedCopyEndsNoSlowRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, n int, _ time.Duration) (time.Duration, error) {
			if key != "/" && n == 1 {
				return time.Minute, nil
			}
			return 0, status(503)
		})
		if took, err := s.get("file"); err != nil || took != time.Minute {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// A gateway needs long to find its backend dead. Once that is known, a request costs one attempt.
func TestHostThatFailsSlowly(t *testing.T) {
	const attempt = 18 * time.Second
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, _ int, _ time.Duration) (time.Duration, error) {
			if key == "/" {
				return 0, nil
			}
			return attempt, status(504)
		})
		loop := Loop{Window: DefaultWindow}

		for _, most := range []time.Duration{3*attempt + time.Second, attempt} {
			start := time.Now()
			err := loop.Do(t.Context(), func(ctx context.Context) error {
				_, err := Briefly(ctx, loop, func(ctx context.Context) (int, error) { return 0, s.once(ctx, "file") })
				return err
			})
			if err == nil || time.Since(start) > most {
				t.Errorf("after %v, want at most %v: %v", time.Since(start), most, err)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestEarlierHiccupShortensNoWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, during(45*time.Second, outages["503"]))
		_ = s.once(t.Context(), "hiccup")

		time.Sleep(15 * time.Second)
		if _, failed := s.getAll("file", 3); failed > 0 {
			t.Errorf("%d requests fail in an outage of 30 s", failed)
		}
	})
}

// Each attempt gets one file further, and takes long.
func TestSlowRequestOutlastsSingleFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, n int, _ time.Duration) (time.Duration, error) {
			if key != "/" && n == 1 {
				return 0, status(504)
			}
			return 0, nil
		})
		err := Loop{Window: DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
			time.Sleep(20 * time.Second)
			for _, key := range []string{"page", "tags", "commit", "record"} {
				if err := s.once(ctx, key); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestFirstFailureAfterAnOutageIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, n int, _ time.Duration) (time.Duration, error) {
			if key == "hiccup" && n > 1 {
				return 0, nil
			}
			return 0, status(500)
		})
		s.getAll("down", 2)

		time.Sleep(time.Minute)
		if took, err := s.get("still down"); err == nil || took > time.Second {
			t.Errorf("in the outage, after %v: %v", took, err)
		}

		time.Sleep(time.Minute)
		if _, err := s.get("hiccup"); err != nil {
			t.Errorf("after the outage: %v", err)
		}
	})
}

func TestSlowHostIsNotDown(t *testing.T) {
	for name, probe := range map[string]time.Duration{"quick probes": 0, "slow probes": 6 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newServer(t, func(key string, _ int, _ time.Duration) (time.Duration, error) {
				if strings.HasPrefix(key, "new") {
					return 2 * time.Minute, nil
				}
				return probe, nil
			})
			var g sync.WaitGroup
			defer g.Wait()
			g.Go(func() {
				if longest, failed := s.getAll("new", 5); failed > 0 || longest != 2*time.Minute || s.count("new0") > 4 {
					t.Errorf("%s: %d slow files fail, the last ends after %v", name, failed, longest)
				}
			})

			time.Sleep(time.Minute)
			if took, err := s.get("old"); err != nil || took > 2*probe {
				t.Errorf("%s: another file takes %v: %v", name, took, err)
			}
		})
	}
}

func TestUnansweredProbeLocksNoHostOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, n int, _ time.Duration) (time.Duration, error) {
			if key == "/" || key == "stalled" {
				return never, nil
			}
			return 0, nil
		})
		if _, err := s.get("stalled"); !errors.Is(err, artifact.ErrSilent) {
			t.Fatal(err)
		}

		for end := time.Now().Add(silentTrialEvery + time.Second); s.once(t.Context(), "file") != nil; time.Sleep(time.Second) {
			if time.Now().After(end) {
				t.Fatal("no request reaches the host")
			}
		}
	})
}

func TestOnlyFaultsAreRepeated(t *testing.T) {
	fault := status(503)
	for name, c := range map[string]struct {
		err      error
		repeated bool
	}{
		"500":                       {status(500), true},
		"408":                       {status(408), true},
		"wrapped":                   {fmt.Errorf("fetch: %w", fault), true},
		"fault of another source":   {Either(artifact.ErrDamaged, nil, fault), true},
		"501":                       {status(501), false},
		"407":                       {status(407), false},
		"fault of this node":        {artifact.ErrNoSpace, false},
		"invalid certificate":       {MarkTransport(&tls.CertificateVerificationError{Err: io.EOF}), false},
		"canceled":                  {MarkTransport(context.Canceled), false},
		"not found after a fault":   {Either(fs.ErrNotExist, fault), false},
		"failed check with a fault": {errors.Join(artifact.ErrVerification, fault), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			err := Loop{Window: DefaultWindow}.Do(t.Context(), func(context.Context) error { calls++; return c.err })
			if !errors.Is(err, c.err) || err.Error() != c.err.Error() || calls > 1 != c.repeated {
				t.Errorf("%s: %d calls, and the error %v", name, calls, err)
			}
		})
	}
}

func TestLongAttemptIsRepeatedWithinLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for limit, want := range map[time.Duration]int{time.Hour: minAttempts, 90 * time.Second: 2} {
			calls, start := 0, time.Now()
			_ = Loop{Window: DefaultWindow, Limit: limit}.Do(t.Context(), func(ctx context.Context) error {
				calls++
				task.Sleep(ctx, time.Minute)
				return Mark(io.ErrUnexpectedEOF)
			})
			if calls != want || time.Since(start) > limit {
				t.Errorf("limit %v: %d calls in %v, want %d", limit, calls, time.Since(start), want)
			}
		}
	})
}

func TestWaitsDoNotMultiply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		centre := newServer(t, during(time.Hour, outages["503"]))
		edge := NewHost(DefaultWindow, nil)
		start, calls := time.Now(), 0

		_ = Loop{Window: DefaultWindow}.Do(t.Context(), func(context.Context) error {
			calls++
			_, err := centre.get("file")
			h := http.Header{}
			SetAge(h, err)
			return edge.Note("file", MarkStatus(artifact.ErrUnavailable, 503, h))
		})
		if calls != 1 || time.Since(start) > DefaultWindow+time.Second {
			t.Errorf("the edge asked %d times in %v", calls, time.Since(start))
		}
	})
}

func TestFaultsOfSeveralHosts(t *testing.T) {
	now := time.Now()
	single := status(503)
	young, old := MarkSince(artifact.ErrUnavailable, now), MarkSince(artifact.ErrUnavailable, now.Add(-time.Hour))
	for name, c := range map[string]struct {
		err  error
		want time.Time
	}{
		"one of two sources is down":          {Either(old, single), time.Time{}},
		"both sources fail":                   {Either(old, young), now},
		"the peer has waited":                 {WithPeerError(young, old), now.Add(-time.Hour)},
		"the peer has waited, one error here": {WithPeerError(single, old), time.Time{}},
	} {
		if got := Of(c.err).Since; !got.Equal(c.want) {
			t.Errorf("%s: since %v, want %v", name, got, c.want)
		}
	}
}

func TestBrieflyGetsPastSingleFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, func(key string, n int, _ time.Duration) (time.Duration, error) {
			if key == "twice" && n > 2 {
				return 0, nil
			}
			return 0, status(500)
		})
		briefly := func(key string) (time.Duration, error) {
			start := time.Now()
			_, err := Briefly(t.Context(), Loop{Window: DefaultWindow}, func(ctx context.Context) (int, error) { return 0, s.once(ctx, key) })
			return time.Since(start), err
		}

		if _, err := briefly("twice"); err != nil {
			t.Error(err)
		}

		var all time.Duration
		for i := range 100 {
			took, _ := briefly(fmt.Sprint(i))
			all += took
		}
		if all > time.Second {
			t.Errorf("in an outage, 100 requests take %v", all)
		}
	})
}

func TestZeroWindowSendsOnce(t *testing.T) {
	calls := 0
	fail := func(context.Context) error { calls++; return status(503) }
	_ = Loop{}.Do(t.Context(), fail)
	_, _ = Briefly(t.Context(), Loop{}, func(ctx context.Context) (int, error) { return 0, fail(ctx) })
	if calls != 2 || NewHost(0, nil) != nil {
		t.Errorf("%d calls, want 2", calls)
	}
}

func TestEitherWaitsForRetryAfterIfTheOtherSourceIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			retryAfter, downFor time.Duration
			wantPause           bool
		}{
			{time.Second, 100 * time.Millisecond, true},
			{20 * time.Second, time.Hour, true},
			{time.Minute, 5 * time.Second, false},
		} {
			limited := &Fault{Err: status(429), NotBefore: time.Now().Add(c.retryAfter)}
			down := MarkSince(status(503), time.Now().Add(-c.downFor))
			for _, err := range []error{Either(limited, down), Either(down, limited)} {
				if f := Of(err); (f.RetryIn() > 0) != c.wantPause || f.Since.IsZero() != c.wantPause {
					t.Errorf("%+v: got %+v", c, f)
				}
			}
		}
	})
}

func TestHostWhoseBodiesAllBreakOffIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := NewHost(DefaultWindow, nil)
		get := func(key string, ofBody error) error {
			return Loop{Window: DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
				if err := h.Admit(ctx, key); err != nil {
					return err
				}
				_, release, _ := Send(ctx, h, key, func(context.Context) (int, error) { return 0, nil }, nil)
				release()
				return h.Note(key, ofBody)
			})
		}

		start := time.Now()
		for _, key := range []string{"a", "b", "c", "d"} {
			_ = get(key, Mark(errors.New("unexpected EOF")))
		}
		if took := time.Since(start); took > DefaultWindow+5*time.Second {
			t.Errorf("four requests took %v, want one window", took)
		}

		task.Sleep(t.Context(), trialEvery)
		if err := errors.Join(get("e", nil), get("f", nil), get("g", nil)); err != nil {
			t.Errorf("after the outage: %v", err)
		}
	})
}

// While the first source stalls, the second is asked so seldom that its outage is never confirmed.
// That must neither prolong the first source's retries nor cut them short.
func TestStalledSourceWithFallbackThatIsDown(t *testing.T) {
	for _, c := range []struct {
		name         string
		stalledFor   time.Duration // 0 for an isolated failure
		wantAttempts int
	}{
		{"one stall", 0, 2},
		{"a new outage", time.Second, 2},
		{"a long outage", time.Hour, 1},
	} {
		for _, fallbackFirst := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				fallback := newServer(t, during(time.Hour, func() (time.Duration, error) { return 0, status(503) }))
				fallback.getAll("earlier", failingAfter)

				var since time.Time
				if c.stalledFor > 0 {
					since = time.Now().Add(-c.stalledFor)
				}

				attempts := 0
				_ = Loop{Window: DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
					attempts++
					if attempts > 1 {
						return nil
					}

					time.Sleep(15 * time.Second)
					stalled, down := MarkSince(status(504), since), fallback.once(ctx, "file")
					if fallbackFirst {
						return Either(down, stalled)
					}
					return Either(stalled, down)
				})
				if attempts != c.wantAttempts {
					t.Errorf("%s, fallback first %v: %d attempts, want %d", c.name, fallbackFirst, attempts, c.wantAttempts)
				}
			})
		}
	}
}

// A source can recover from a short outage while the attempt waits for a slow fallback.
func TestSlowFallbackDoesNotHideRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, during(28*time.Second, func() (time.Duration, error) { return 0, status(503) }))
		for i := range 8 {
			_ = s.once(t.Context(), fmt.Sprint("earlier", i))
			time.Sleep(2 * time.Second)
		}
		time.Sleep(freshFor)

		err := Loop{Window: DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
			err := s.once(ctx, "file")
			if err != nil {
				time.Sleep(12 * time.Second) // the fallback
			}
			return err
		})
		if err != nil {
			t.Errorf("an outage of 28s fails a request: %v", err)
		}
	})
}
