package edge

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

var someVersion = module.Version{Path: "corp.example/m", Version: "v1.0.0"}

// The node with the open poll dies without a word, and the changes are committed in that moment.
func TestChangesArriveWithinTenSeconds(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken, devToken, jobJWT)
		s.wantRules("at first", "first")
		lost := make(chan struct{})
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			centre.answerWith(nil)
			close(lost)
			return silent(r)
		})
		<-lost
		centre.change(func() {
			centre.rules, centre.readers[devToken] = "second", Reader{Name: "person dev"}
			delete(centre.readers, ciToken)
		})
		pass(9 * time.Second)
		s.wantRules("after the change", "second")
		s.want("after its revocation", artifact.ErrLogin, ciToken)
		s.want("after the loss of its right", artifact.ErrPolicy, devToken)
	})
}

func TestOutage(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, dir string) {
		s.want("at first", nil, ciToken, devToken, jobJWT)
		centre.change(func() { delete(centre.readers, devToken) })
		pass(2 * time.Second) // its owner does not ask in this time
		centre.answerWith(silent)
		centre.change(func() {})
		pass(offlineTime / 2)
		for _, when := range []string{"in the outage", "after a restart"} {
			s.want(when, nil, ciToken, jobJWT)
			s.want(when, artifact.ErrUnavailable, devToken, "mmt_p_NEW")
			if st := s.Status(); st.Current || st.Name != "paris" || len(st.Read) != 1 || st.Contact.IsZero() {
				t.Errorf("%s: the status is %+v", when, st)
			}
			s.stop()
			s = startSite(t, centre, dir)
		}
		pass(offlineTime/2 - 2*time.Minute)
		s.want("just before the end of the offline time", nil, ciToken)
		pass(3 * time.Minute) // less than the time for which access caches a reader
		s.want("after the offline time", artifact.ErrUnavailable, ciToken, jobJWT)
		centre.answerWith(nil)
		pass(time.Minute)
		s.want("after the outage", nil, ciToken)

		file, err := os.ReadFile(dir + "/tokens.json")
		if err != nil || bytes.Contains(file, []byte("SECRET")) || bytes.Contains(file, []byte(jobJWT)) {
			t.Errorf("the file is %s, %v", file, err)
		}
		s.want("a password for another server", artifact.ErrLogin, "hunter2")
		if centre.sawAny("CISECRET", "DEVSECRET", "hunter2", digestOf("hunter2"), centre.key) {
			t.Error("the centre got a secret, or the key")
		}
	})
}

func TestRevocationWhileTheEdgeIsDown(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, dir string) {
		s.want("at first", nil, ciToken)
		s.stop()
		centre.change(func() { delete(centre.readers, ciToken) })
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			time.Sleep(80 * time.Millisecond)
			return centre.answer(r)
		})
		startSite(t, centre, dir).want("right after the start", artifact.ErrLogin, ciToken)
	})
}

// lastPollConfirms reports whether the edge's last poll confirms the centre's current mark.
func (c *fakeCentre) lastPollConfirms() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, body := range slices.Backward(c.bodies) {
		var q Poll
		if i := strings.Index(body, `{"wait":`); i >= 0 && json.NewDecoder(strings.NewReader(body[i:])).Decode(&q) == nil {
			return q.Confirms() && q.Mark == c.mark
		}
	}
	return false
}

func TestPollConfirmsNoRevocationThatTheEdgeLacks(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken)
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			if r.URL.Path == ReadersPath {
				return down(r)
			}
			return centre.answer(r)
		})
		centre.change(func() { delete(centre.readers, ciToken) })
		if pass(20 * time.Second); centre.lastPollConfirms() {
			t.Error("the edge confirms the revocation, although it cannot verify its tokens")
		}

		centre.answerWith(nil)
		if pass(6 * time.Second); !centre.lastPollConfirms() {
			t.Error("the edge does not confirm the revocation")
		}
		s.want("after the confirmation", artifact.ErrLogin, ciToken)
	})
}

func TestPollConfirmsNoRulesThatTheEdgeLacks(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		pass(3 * time.Second)
		s.mu.Lock()
		s.adoptErr = errors.New("malformed rules")
		s.mu.Unlock()

		centre.change(func() { centre.rules = "second" })
		for range 100 {
			if pass(100 * time.Millisecond); centre.lastPollConfirms() {
				t.Fatal("the edge confirms rules that it has not adopted")
			}
		}
	})
}

func TestRevocationAtTheSameMarkAfterARollback(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken)
		centre.answerWith(down)
		pass(10 * time.Second)

		centre.mu.Lock()
		delete(centre.readers, ciToken)
		centre.mu.Unlock()
		centre.answerWith(nil)
		pass(5 * time.Second)
		s.want("after the rollback", artifact.ErrLogin, ciToken)
	})
}

func TestStoppingEdgeReportsTheUseOfTokens(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken)
		pass(recheckEvery + time.Minute)
		s.want("from the cache", nil, ciToken)

		centre.mu.Lock()
		centre.bodies = nil
		centre.mu.Unlock()
		if s.stop(); !centre.sawAny(`"used":true`) {
			t.Error("the centre has not learned of the last use")
		}
	})
}

func TestSlowReportOfUsesDoesNotHideTheStop(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken)
		pass(recheckEvery + time.Minute)
		s.want("from the cache", nil, ciToken)

		var hasStopped atomic.Bool
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			if r.URL.Path == ReadersPath || r.Context().Err() != nil {
				return silent(r)
			}
			if bytes.Contains(bodyOf(r), []byte(`"stopped":true`)) {
				hasStopped.Store(true)
			}
			return centre.answer(r)
		})
		if s.stop(); !hasStopped.Load() {
			t.Error("the centre has not learned of the stop")
		}
	})
}

// The centre grants a token, and revokes it while that answer is on its way.
func TestRevocationOvertakesAnAnswer(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			resp, err := centre.answer(r)
			if r.URL.Path == ReadersPath {
				centre.answerWith(nil)
				centre.change(func() { delete(centre.readers, ciToken) })
				time.Sleep(2 * time.Second)
			}
			return resp, err
		})
		s.want("revoked", artifact.ErrLogin, ciToken, ciToken)
	})
}

func TestRevokedEdge(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, dir string) {
		s.want("at first", nil, ciToken)
		centre.answerWith(status(http.StatusUnauthorized)) // a proxy
		pass(10 * time.Second)
		s.want("after the 401 of a proxy", nil, ciToken)
		centre.answerWith(status(http.StatusUnauthorized, CentreHeader))
		pass(10 * time.Second)
		s.want("at a revoked edge", ErrRevoked, ciToken)
		s.stop()
		centre.answerWith(down)
		s = startSite(t, centre, dir)
		s.want("after a restart without the centre", ErrRevoked, ciToken)
		centre.answerWith(nil)
		pass(10 * time.Second)
		s.want("after a signed answer", nil, ciToken)
	})
}

func TestImpostor(t *testing.T) {
	for name, impostor := range map[string]func(t *testing.T, centre *fakeCentre) func(*http.Request) (*http.Response, error){
		"another key": func(t *testing.T, _ *fakeCentre) func(*http.Request) (*http.Response, error) {
			other := newCentre(t)
			other.rules = "forged"
			return other.answer
		},
		"no signature": func(*testing.T, *fakeCentre) func(*http.Request) (*http.Response, error) {
			return status(http.StatusOK, CentreHeader)
		},
		"an answer to another nonce": func(_ *testing.T, centre *fakeCentre) func(*http.Request) (*http.Response, error) {
			return func(r *http.Request) (*http.Response, error) {
				r = r.Clone(r.Context())
				r.Header.Set(NonceHeader, "earlier")
				return centre.answer(r)
			}
		},
		"an altered body": func(_ *testing.T, centre *fakeCentre) func(*http.Request) (*http.Response, error) {
			return func(r *http.Request) (*http.Response, error) {
				resp, err := centre.answer(r)
				if err == nil {
					resp.Body = io.NopCloser(io.MultiReader(resp.Body, strings.NewReader(" ")))
				}
				return resp, err
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
				centre.answerWith(impostor(t, centre))
				s.want("before the next poll", ErrImpostor, devToken)
				pass(20 * time.Second)
				s.ledger.Record("10.9.9.9", someVersion, "", time.Now())
				s.want("later", ErrImpostor, ciToken, jobJWT)
				if _, _, _, err := s.Sums(t.Context(), someVersion); !errors.Is(err, ErrImpostor) {
					t.Errorf("Sums: %v", err)
				}
				pass(10 * time.Second)
				s.wantRules("later", "first")
				if st := s.Status(); st.Current || !strings.Contains(st.Error, "not signed") || centre.sawAny(jobJWT, "10.9.9.9") {
					t.Errorf("the status is %+v, or the impostor got a JWT or a row", st)
				}
			})
		})
	}
}

func TestCentreWithoutRoutesForEdges(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		for _, code := range []int{http.StatusMethodNotAllowed, http.StatusNotFound} {
			centre.answerWith(status(code))
			pass(30 * time.Second)
			_, _, _, err := s.Sums(t.Context(), someVersion)
			if st := s.Status(); !strings.Contains(st.Error, "runs behind this URL") || st.Revoked || artifact.IsAbsent(err) {
				t.Errorf("after %d: the status is %+v, and Sums returns %v", code, st, err)
			}
			s.want("without routes", artifact.ErrUnavailable, ciToken)
		}
	})
}

func TestSlowCentre(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken, devToken)
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			task.Sleep(r.Context(), 15*time.Second)
			return centre.answer(r)
		})
		pass(time.Minute)
		for range 20 {
			if pass(3 * time.Second); !s.Status().Current {
				t.Fatalf("the link flaps: %+v", s.Status())
			}
		}
		centre.change(func() { centre.rules = "second"; delete(centre.readers, devToken) })
		pass(time.Minute)
		s.wantRules("with a slow centre", "second")
		began := time.Now()
		if s.want("remembered", nil, ciToken); time.Since(began) > 0 {
			t.Error("a remembered token has waited for the centre")
		}
		s.want("revoked", artifact.ErrUnavailable, devToken)
	})
}

// A restored centre has a new id, lower numbers, no ledger, and no tokens from after the backup.
func TestRestoredCentre(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.want("at first", nil, ciToken, devToken)
		s.ledger.Record("token ci", someVersion, "", time.Now())
		pass(5 * time.Second)
		centre.change(func() {
			centre.mark, centre.index, centre.rules = Mark{"two", 1}, 3, "restored"
			clear(centre.rows)
			delete(centre.readers, devToken)
		})
		pass(5 * time.Second)
		s.wantRules("after the restore", "restored")
		s.want("after the restore", nil, ciToken)
		s.want("after the restore", artifact.ErrLogin, devToken)
		if got := centre.total("token ci"); got != 1 {
			t.Errorf("the restored centre has the total %d", got)
		}
	})
}

// A load balancer sends one request to a second cluster, and all polls to the first.
func TestClusterChangesWithEachResponseOfAnotherCluster(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		requestSums := func() string {
			t.Helper()
			if _, _, _, err := s.Sums(t.Context(), someVersion); err != nil {
				t.Fatal(err)
			}
			pass(time.Minute)
			return s.Cluster()
		}
		before := requestSums()
		if got := requestSums(); got != before || got == "" {
			t.Errorf("with one cluster: got %q, want %q", got, before)
		}

		second := newCentre(t)
		second.signer, second.mark = centre.signer, Mark{"two", 1}
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			if r.URL.Path == SumsPath {
				return second.answer(r)
			}
			return centre.answer(r)
		})
		if got := requestSums(); got == before || got == "" {
			t.Errorf("with two clusters: got %q, want another text than %q", got, before)
		}
	})
}

func TestNodeThatIsBehind(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		behind := newCentre(t)
		behind.signer = centre.signer
		centre.change(func() { centre.rules = "second"; delete(centre.readers, ciToken) })
		pass(2 * time.Second)
		centre.answerWith(behind.answer)
		pass(10 * time.Second)
		s.wantRules("at the old node", "second")
		s.want("at the old node", artifact.ErrUnavailable, ciToken)
	})
}

func TestGuessesDoNotLockOutOthers(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		centre.answerWith(func(r *http.Request) (*http.Response, error) {
			time.Sleep(time.Second)
			return centre.answer(r)
		})
		var g sync.WaitGroup
		for i := range 300 {
			g.Go(func() { _ = s.may("10.6.6.6", fmt.Sprint("mmt_p_GUESS", i)) })
		}
		synctest.Wait()
		began := time.Now()
		if s.want("beside 300 guesses", nil, ciToken); time.Since(began) > time.Second {
			t.Error("the token has waited behind the guesses")
		}
		g.Wait()
	})
}

func TestFailedAdoption(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		fail := func(err error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.adoptErr = err
		}
		fail(errors.New("remove corp.example/secret: disk full"))
		centre.change(func() { centre.rules = "second" })
		pass(30 * time.Second)
		if st := s.Status(); st.Current || st.Error == "" || strings.Contains(st.Error, "secret") || !centre.sawAny(`"behind":2`) {
			t.Errorf("the status is %+v, or the centre was not told", st)
		}
		fail(nil)
		pass(10 * time.Second)
		if s.wantRules("later", "second"); !s.Status().Current {
			t.Errorf("the status is %+v", s.Status())
		}
	})
}

func TestLedgerSurvivesOutageAndRestart(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, dir string) {
		instance := s.instance
		s.ledger.Record("token ci", someVersion, "", time.Now())
		pass(2 * time.Second)
		centre.answerWith(down)
		s.ledger.Record("token ci", someVersion, "", time.Now())
		pass(time.Minute)
		s.stop()
		s = startSite(t, centre, dir)
		s.ledger.Record("token ci", someVersion, "", time.Now())
		centre.answerWith(nil)
		pass(10 * time.Second)
		s.ledger.Record("token last", someVersion, "", time.Now())
		s.stop()
		if centre.total("token ci") != 3 || centre.total("token last") != 1 || s.instance != instance || !centre.sawAny(`"stopped":true`) {
			t.Errorf("the centre has %v from %s and %s, or no goodbye", centre.rows, instance, s.instance)
		}
	})
}

func TestLedgerSurvivesACrashOfTheCentre(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		s.ledger.Record("token ci", someVersion, "", time.Now())
		pass(2 * time.Second)
		crash := func() { clear(centre.rows) }
		centre.change(crash)
		centre.answerWith(down)
		pass(time.Minute)
		centre.answerWith(nil)
		pass(10 * time.Second)
		if centre.total("token ci") != 1 {
			t.Error("the row that the centre has not saved is lost")
		}
		centre.change(crash)
		if pass(time.Minute); centre.total("token ci") != 0 {
			t.Error("an idle edge goes on sending its rows")
		}
	})
}

func TestTokensSurviveANewKeyAndARestart(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, dir string) {
		centre.change(func() { centre.signer, centre.key = newSigner(t) })
		pass(10 * time.Second)
		s.want("with the new key", nil, ciToken)
		centre.answerWith(down)
		s.stop()
		startSite(t, centre, dir).want("without the centre", nil, ciToken)
	})
}

func TestParseToken(t *testing.T) {
	t.Parallel()
	_, key := newSigner(t)
	token := FormatToken(edgeSecret, key)
	if secret, got, err := ParseToken(" " + token + "\r\n"); secret != edgeSecret || got != key || err != nil {
		t.Errorf("got %q, %q, %v", secret, got, err)
	}
	for _, bad := range []string{"", edgeSecret, key, token[:len(token)-4], "mmt_a\nEDGE~" + key, token + "\n" + token} {
		if _, _, err := ParseToken(bad); err == nil || strings.Contains(err.Error(), "EDGE") {
			t.Errorf("ParseToken(%q): %v", bad, err)
		}
	}
}
