package gate_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

// newcomer is an upstream that has one version, or fails with err.
type newcomer struct {
	fetch.Upstream
	mv    module.Version
	err   error
	asked atomic.Int32
}

func (n *newcomer) bytes(k artifact.Kind) string {
	return map[artifact.Kind]string{
		artifact.Info: `{"Version":"v1.0.0","Time":"2020-01-02T03:04:05Z"}`, // of the commit, which may be much older than the tag
		artifact.Mod:  "module example.com/new\n",
		artifact.Zip:  string(mirrortest.Zip(n.mv, map[string]string{"go.mod": "module example.com/new\n"})),
	}[k]
}

func (n *newcomer) Open(mv module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(_ context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		n.asked.Add(1)
		if n.err != nil {
			return fmt.Errorf("said by the upstream: %w", n.err)
		}
		b := n.bytes(k)
		return accept(strings.NewReader(b), int64(len(b)), "newcomer")
	})
}

// learn adds the upstream's version to the database.
func (n *newcomer) learn(sums *fetchtest.Checksums) {
	sums.Set(n.mv, mirrortest.ZipSum([]byte(n.bytes(artifact.Zip))), artifact.ModSum([]byte(n.bytes(artifact.Mod))))
}

// oracle is a checksum database of one function.
type oracle func(ctx context.Context) error

func (o oracle) Record(ctx context.Context, _ module.Version) (artifact.Record, error) {
	return artifact.Record{}, o(ctx)
}

// Only the upstream's "not found" makes a 404, whatever the database says. A client and a peer get
// the same answer.
func TestWhoseWordCounts(t *testing.T) {
	mv := module.Version{Path: "example.com/new", Version: "v1.0.0"}
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	says := func(err error) oracle {
		return func(context.Context) error { return fmt.Errorf("said by the database: %w", err) }
	}
	unknown, down := says(artifact.NotExist("unknown")), says(artifact.ErrUnavailable)
	timedOut := artifact.NotExist("fetch timed out")
	for what, c := range map[string]struct {
		upstream error
		database oracle
		status   int
		text     string
		within   time.Duration
	}{
		"absent, unknown":           {artifact.NotExist("no such version"), unknown, 404, "said by the upstream", 0},
		"absent, down":              {artifact.NotExist("no such version"), down, 404, "said by the upstream", 0},
		"absent, hangs":             {artifact.NotExist("no such version"), hangs, 404, "said by the upstream", gate.SlowRecord},
		"absent, a check fails":     {artifact.NotExist("no such version"), says(artifact.ErrVerification), 404, "said by the upstream", 0},
		"its search timed out":      {timedOut, unknown, 404, "fetch timed out", 0},
		"refuses, unknown":          {artifact.ErrPolicy, unknown, 403, "said by the upstream", 0},
		"refuses, hangs":            {artifact.ErrPolicy, hangs, 403, "said by the upstream", gate.SlowRecord},
		"fails, unknown":            {artifact.ErrUnavailable, unknown, 503, "said by the upstream", 0},
		"is late, unknown":          {context.DeadlineExceeded, unknown, 504, "said by the upstream", 0},
		"has it, unknown":           {nil, unknown, 503, artifact.ErrUnrecorded.Error(), 2 * time.Minute},
		"has it, down":              {nil, down, 503, "said by the database", 0},
		"has it, a check fails":     {nil, says(artifact.ErrVerification), 403, "said by the database", 0},
		"fails, and a check failed": {artifact.ErrUnavailable, says(artifact.ErrVerification), 403, "said by the database", 0},
	} {
		for _, k := range rig.Kinds {
			rig.RunInBubble(t, what+", "+k.String(), func(t *testing.T) {
				up := &newcomer{mv: mv, err: c.upstream}
				b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(cf *rig.Setup) { cf.Upstream, cf.Checksums = up, c.database })
				begin := time.Now()
				w := httptest.NewRecorder()
				b.ServeHTTP(w, httptest.NewRequest("GET", "/example.com/new/@v/v1.0.0."+k.String(), nil))
				if took := time.Since(begin); w.Code != c.status || !strings.Contains(w.Body.String(), c.text) || took > c.within {
					t.Errorf("%d %q after %v, want %d %q within %v", w.Code, w.Body, took, c.status, c.text, c.within)
				}
				b.Parts.Resolver.ForgetAbsent(flight.Key(k, mv))
				_, err := b.Parts.Fetcher.FetchForPeer(t.Context(), mv, k)
				if err == nil {
					t.Fatal("no error for another node")
				}
				if told := artifact.ClassError(artifact.ErrorClass(err)); mirror.StatusOf(told) != c.status || !strings.Contains(told.Error(), c.text) {
					t.Errorf("another node is told %d %q, want %d %q", mirror.StatusOf(told), told, c.status, c.text)
				}
				if class, _ := artifact.ErrorClass(err); (class == "unrecorded") != (c.text == artifact.ErrUnrecorded.Error()) {
					t.Errorf("another node is told %q: it would be the next to wait", class)
				}
				if got := artifact.SearchFailed(artifact.ClassError(artifact.ErrorClass(err))); got != (c.upstream == timedOut) {
					t.Errorf("another node hears of a search that timed out: %v", got)
				}
			})
		}
	}
}

// A request waits until the database knows a new version. It holds no fetch slot meanwhile.
func TestJustPublished(t *testing.T) {
	for _, k := range rig.Kinds {
		synctest.Test(t, func(t *testing.T) {
			up := &newcomer{mv: module.Version{Path: "example.com/new", Version: "v1.0.0"}}
			sums := &fetchtest.Checksums{}
			b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) { c.Upstream, c.Checksums, c.MaxFetches, c.MaxZipFetches = up, sums, 1, 1 })
			time.AfterFunc(20*time.Second, func() {
				if held := b.Parts.Flights.Small.Held() + b.Parts.Flights.Zips.Held(); held != 0 || b.Parts.Flights.Lagging.Held() != 1 {
					t.Errorf("%s: %d places are held, %d versions wait", k, held, b.Parts.Flights.Lagging.Held())
				}
			})
			time.AfterFunc(40*time.Second, func() { up.learn(sums) })
			begin := time.Now()
			b.Want("/example.com/new/@v/v1.0.0."+k.String(), 200, up.bytes(k))
			if took := time.Since(begin); took < 40*time.Second || took > time.Minute {
				t.Errorf("%s: served after %v", k, took)
			}
			if n := sums.Count(); n > 8 {
				t.Errorf("%s: the database was asked %d times", k, n)
			}
			if b.Parts.Flights.Small.Held()+b.Parts.Flights.Zips.Held()+b.Parts.Flights.Lagging.Held() != 0 {
				t.Errorf("%s: places are held for ever", k)
			}
		})
	}
}

// The public Go module proxy takes a minute to say that it found no module at a path inside a
// large repository. go get needs that answer.
func TestSlowlyAbsent(t *testing.T) {
	for _, what := range []string{"list", "main.info"} {
		synctest.Test(t, func(t *testing.T) {
			b := rig.NewBench(t, &rig.Lister{Err: artifact.NotExist("not found: fetch timed out"), Delay: 62 * time.Second}, fetchtest.NewMemIndex())
			b.Want("/example.com/big/sub/@v/"+what, 404, "fetch timed out")
			b.Want("/example.com/big/sub/@v/"+what, 404, "fetch timed out")
			b.Asked(2) // the answer is not cached
		})
	}
}

// The number of versions that wait for the database is bounded. A further one gets 503 with the
// reason.
func TestTooManyWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Sums.Delete(rig.HelloV)
		rig.Fill(t, g.Parts.Flights.Lagging, g.Parts.Flights.Lagging.Size())
		g.Want(rig.HelloPath+"v1.0.0.mod", 503, "other versions are already waiting")
	})
}

// An ordinary zip takes one upstream request and no extra time. A slow database causes a second
// request, whose body is not read.
func TestZipIsAskedForOnce(t *testing.T) {
	for delay, want := range map[time.Duration]int{0: 1, gate.SlowRecord / 2: 1, 2 * gate.SlowRecord: 2} {
		synctest.Test(t, func(t *testing.T) {
			up := &newcomer{mv: module.Version{Path: "example.com/new", Version: "v1.0.0"}}
			sums := &fetchtest.Checksums{}
			up.learn(sums)
			b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) {
				c.Upstream = up
				c.Checksums = rig.Patient{Checksums: sums, Wait: func(ctx context.Context) error {
					select {
					case <-time.After(delay):
						return nil
					case <-ctx.Done():
						return context.Cause(ctx)
					}
				}}
			})
			begin := time.Now()
			b.Want("/example.com/new/@v/v1.0.0.zip", 200, up.bytes(artifact.Zip))
			if took := time.Since(begin); took != delay || int(up.asked.Load()) != want {
				t.Errorf("with a database that takes %v, a zip takes %v and %d requests, want %d", delay, took, up.asked.Load(), want)
			}
		})
	}
}

func TestErrorCodesSurviveTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mv := module.Version{Path: "example.com/new", Version: "v1.0.0"}
		absent := artifact.Absence{Text: strings.Repeat("x", 1000), Codes: "no-zip"}
		g := rig.New(t)
		g.Parts.Resolver.NoteAbsent(flight.Key(artifact.Zip, mv), mv.Path, absent)

		a := g.Want("/example.com/new/@v/v1.0.0.zip", 404, "xxx")
		if got := a.Header.Get(artifact.CodeHeader); got != "no-zip" {
			t.Errorf("got codes %q, want no-zip", got)
		}
	})
}

func TestMissingRecordIsAwaitedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = "/example.com/new/@v/v1.0.0."
		up, sums := &newcomer{mv: module.Version{Path: "example.com/new", Version: "v1.0.0"}}, new(fetchtest.Checksums)
		b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) { c.Upstream, c.Checksums = up, sums })
		sums.Fail(artifact.NotExist("malformed file path"))

		start := time.Now()
		for _, k := range rig.Kinds {
			b.Want(files+k.String(), 503, "malformed file path")
		}
		if got, want := time.Since(start), 2*time.Minute; got != want {
			t.Errorf("three requests took %v, want %v", got, want)
		}

		sums.Fail(nil)
		up.learn(sums)
		b.Want(files+"mod", 200, up.bytes(artifact.Mod))
	})
}
