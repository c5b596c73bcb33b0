package resolve_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"

	"github.com/rogpeppe/go-internal/diff"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
)

var (
	updateTable = flag.Bool("table.update", false, "rewrite "+tableFile)
	tablePause  = flag.Duration("table.pause", 2*time.Minute, "the pause between the two requests of a row")
)

const (
	tableFile   = "testdata/outages.txt"
	tableLegend = `What a list or query gets while its source has a fault, with the default settings.
To record it again: go test ./mirror/fetch/resolve -run TestOutageTable -table.update

Each section names a request and the stored state, which is an hour old. Each row has two results:
one when the fault is new, and one two minutes after that response. A result is the response, the
wait, and the number of requests to the source, without probes.

The source has v1.0.0 and v1.1.0, and main is at COMMIT, between them. When the fault begins, v1.2.0
is released from main. A list shows only its highest version, and an error the version that it offers.
With a list and a stored version, the mirror also stores the go.mod of v1.1.0, except from git.
"stale" and "outage" are the headers Modmirror-Stale and Modmirror-Outage.
"git" is a private module from git, and "direct" a public one. All sources speak HTTP in this test.
"busy" is a full queue at the mirror, "20s-deadline" a 503 for a caller with that deadline, and
"offline" a restart with --offline. With "tls-alert", the source demands a client certificate.
With "404" it denies everything, as for a deleted module, and with "404-list" only the list.
`
	tableModule = "example.com/lib"
	tableCommit = "v1.0.1-0.19990101000000-0123456789ab"
)

// tableFault is a fault of the source or the cluster.
type tableFault struct {
	name string
	rig.SourceFault
	body      string
	header    http.Header
	lasts     time.Duration // 0 means forever
	noQuorum  bool
	busy      bool
	offline   bool
	onlyLists bool          // whether it concerns only the list and @latest of the module itself
	deadline  time.Duration // of the caller; 0 means none
}

var tableFaults = []tableFault{
	{name: "none"},
	{name: "8s-slow", SourceFault: rig.SourceFault{Delay: 8 * time.Second}},
	{name: "60s-slow", SourceFault: rig.SourceFault{Match: "/example.com/", Delay: time.Minute}},
	{name: "10s-restart", SourceFault: rig.SourceFault{Err: syscall.ECONNREFUSED}, lasts: 10 * time.Second},
	{name: "refused", SourceFault: rig.SourceFault{Err: syscall.ECONNREFUSED}},
	{name: "503", SourceFault: rig.SourceFault{Status: 503}},
	{name: "silent", SourceFault: rig.SourceFault{Delay: rig.Forever}},
	{name: "early-recovery", SourceFault: rig.SourceFault{Status: 503}, lasts: time.Minute,
		header: http.Header{"Retry-After": {"300"}}},
	{name: "429", SourceFault: rig.SourceFault{Status: 429}},
	{name: "401", SourceFault: rig.SourceFault{Status: 401}},
	{name: "certificate",
		SourceFault: rig.SourceFault{Err: &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}}},
	{name: "404-timeout", SourceFault: rig.SourceFault{Status: 404}, body: "not found: fetch timed out"},
	{name: "404-list", SourceFault: rig.SourceFault{Match: "/@v/list", Status: 404}, onlyLists: true},
	{name: "404", SourceFault: rig.SourceFault{Status: 404}, onlyLists: true},
	{name: "stale-mirror", header: http.Header{artifact.StaleHeader: {"true"}}},
	{name: "no-quorum", noQuorum: true},
	{name: "busy", busy: true},
	{name: "20s-deadline", SourceFault: rig.SourceFault{Status: 503}, deadline: 20 * time.Second},
	{name: "offline", offline: true},
	{name: "tls-alert",
		SourceFault: rig.SourceFault{Err: &net.OpError{Op: "remote error", Err: errors.New("tls: certificate required")}}},
}

// tableSection is a request with a stored state. Paths are relative to tableModule.
type tableSection struct {
	request, state string
	prepare        func(w *tableWorld, request string)
	// only limits the section to these sources and faults, if it is not empty.
	only string
}

func nothingStored(*tableWorld, string) {}

func requestedBefore(held ...string) func(*tableWorld, string) {
	return func(w *tableWorld, request string) {
		w.get(request)
		w.hold(held...)
	}
}

const cleanOutage = "proxy git 10s-restart 503 silent"

var tableSections = []tableSection{
	{request: "/@v/list", state: "nothing", prepare: nothingStored, only: cleanOutage},
	{request: "/@v/list", state: "the list and v1.1.0", prepare: requestedBefore("v1.1.0")},
	{request: "/@v/list", state: "the list and v1.0.0", prepare: requestedBefore("v1.0.0")},
	{request: "/@v/list", state: "the list and v1.0.0, after a restart", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			w.hold("v1.0.0")
			w.get(request)
			w.start()
		}},
	{request: "/@v/list", state: "the list and v1.0.0, but not the go.mod of v1.1.0", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			requestedBefore("v1.0.0")(w, request)
			w.unstore("v1.1.0")
		}},
	{request: "/@v/list", state: "v1.0.0, a fresh list, and a failed download",
		only: "proxy direct 10s-restart 503 silent",
		prepare: func(w *tableWorld, request string) {
			w.hold("v1.0.0")
			w.beforeFault = func() {
				w.get(request)
				w.unstore("v1.1.0")
				zip, _ := artifact.ParseRequest("/" + tableModule + "/@v/v1.1.0.zip")
				w.Parts.Resolver.Health.NoteFetch(zip, artifact.ErrUnavailable)
			}
		}},
	{request: "/@v/list", state: "v1.0.0 and a denied v1.1.0, from before a move to an unreadable repository",
		only: "git 503", prepare: func(w *tableWorld, request string) {
			w.hold("v1.0.0", "v1.1.0")
			w.rules.Apply("rules: [{deny: " + tableModule + ", versions: v1.1.0, reason: broken}]")
			w.release("v1.1.1", "-- .info --\n"+`{"Version":"v1.1.1","Origin":{"ReadAs":"other.example/lib"}}`)
			w.get(request)
		}},
	{request: "/gone/@v/list", state: "its 404", prepare: requestedBefore()},
	{request: "/cmd/@v/list", state: "its 404, and a zip with that directory", prepare: requestedBefore("v1.0.0")},

	{request: "/@latest", state: "nothing", prepare: nothingStored, only: cleanOutage},
	{request: "/@latest", state: "its response, v1.0.0 and COMMIT", prepare: requestedBefore("v1.0.0", tableCommit)},

	{request: "/@v/main.info", state: "nothing", prepare: nothingStored, only: cleanOutage},
	{request: "/@v/main.info", state: "its response and COMMIT", prepare: requestedBefore(tableCommit)},
	{request: "/@v/main.info", state: "its response, but no version", prepare: requestedBefore(), only: cleanOutage},
	{request: "/@v/main.info", state: "COMMIT, and a response of 8 days ago", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			requestedBefore(tableCommit)(w, request)
			time.Sleep(8 * 24 * time.Hour)
		}},
	{request: "/@v/main.info", state: "COMMIT, and the same response on 10 days, after a restart", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			for range 10 {
				time.Sleep(24 * time.Hour)
				requestedBefore(tableCommit)(w, request)
			}
			w.start()
		}},
	{request: "/@v/main.info", state: "COMMIT, and a later response with v1.1.0", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			requestedBefore(tableCommit)(w, request)
			w.moveMain("v1.1.0")
			time.Sleep(time.Hour)
			w.get(request)
		}},
	{request: "/@v/main.info", state: "its response, COMMIT, and a later release of main", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			requestedBefore(tableCommit)(w, request)
			w.start()
			w.moveMain("v1.1.0")
			w.setFault(tableFault{SourceFault: rig.SourceFault{Match: "main.info", Status: 503}})
			w.hold("v1.1.0")
			w.start()
		}},
	{request: "/@v/main.info", state: "its response, COMMIT, and a later release of another branch", only: cleanOutage,
		prepare: func(w *tableWorld, request string) {
			requestedBefore(tableCommit)(w, request)
			w.start()
			w.hold("v1.1.0")
			w.start()
		}},
	{request: "/@v/other.info", state: "a 404 from when the path was public", only: "git 503",
		prepare: func(w *tableWorld, request string) {
			w.source = "proxy"
			w.start()
			w.get(request)
			w.source = "git"
			w.start()
		}},

	{request: "/@v/0123456789ab.info", state: "COMMIT", prepare: requestedBefore(tableCommit)},
	{request: "/@v/abcdef012345.info", state: "v1.0.0, which is that commit, and a response of 8 days ago",
		prepare: func(w *tableWorld, request string) {
			requestedBefore("v1.0.0")(w, request)
			time.Sleep(8 * 24 * time.Hour)
		}},
	{request: "/@v/2024.1.1.info", state: "its response and COMMIT", prepare: requestedBefore(tableCommit)},
	{request: "/@v/v1.0.0.info", state: "its go.mod", prepare: func(w *tableWorld, _ string) { w.get("/@v/v1.0.0.mod") }},
	{request: "/@v/v1.2.0.info", state: "nothing", prepare: nothingStored, only: cleanOutage},
	{request: "/@v/v1.2.0.info", state: "its 404", prepare: requestedBefore()},
	{request: "/cmd/@v/v1.0.0.info", state: "its 404, and a zip with that directory", prepare: requestedBefore("v1.0.0")},
}

func TestOutageTable(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	t.Parallel()

	got := bytes.NewBufferString(tableLegend)
	for _, s := range tableSections {
		fmt.Fprintf(got, "\n== M%s; stored: %s\n", s.request, s.state)
		columns := tabwriter.NewWriter(got, 0, 0, 2, ' ', 0)
		for _, row := range s.rows(t) {
			fmt.Fprintln(columns, row)
		}
		columns.Flush()
	}

	if *updateTable {
		if err := os.WriteFile(tableFile, got.Bytes(), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(tableFile)
	if err != nil {
		t.Fatal(err)
	}
	if d := diff.Diff(tableFile, want, "got", got.Bytes()); d != nil {
		t.Errorf("the table has changed:\n%s", d)
	}
}

// rows runs the section's scenarios. Sources and faults with equal results share a row.
func (s tableSection) rows(t *testing.T) (rows []string) {
	includes := func(name string) bool { return s.only == "" || slices.Contains(strings.Fields(s.only), name) }
	sources := []string{"proxy", "git", "direct"}
	switch {
	case strings.Contains(s.request, "/@v/v1."): // the files of a private version race with each other
		sources = sources[:1]
	case strings.HasSuffix(s.request, ".info"): // "direct" matters only for lists and @latest
		sources = sources[:2]
	}

	var faultsByRow orderedGroups
	for _, fault := range tableFaults {
		if fault.onlyLists && s.request != "/@v/list" && s.request != "/@latest" {
			continue
		}

		var sourcesByResult orderedGroups
		for _, source := range sources {
			if includes(source) && includes(fault.name) {
				synctest.Test(t, func(t *testing.T) { sourcesByResult.add(s.run(t, source, fault), source) })
			}
		}
		for _, g := range sourcesByResult {
			faultsByRow.add(g.members+"\t"+g.key, fault.name)
		}
	}

	for _, g := range faultsByRow {
		rows = append(rows, g.members+":\t"+g.key)
	}
	return rows
}

type orderedGroups []struct{ key, members string }

func (groups *orderedGroups) add(key, member string) {
	for i, g := range *groups {
		if g.key == key {
			(*groups)[i].members += " " + member
			return
		}
	}
	*groups = append(*groups, orderedGroups{{key, member}}...)
}

func (s tableSection) run(t *testing.T, source string, fault tableFault) string {
	w := newTableWorld(t, source)
	s.prepare(w, s.request)
	time.Sleep(time.Hour)
	w.beforeFault()

	w.release("v1.2.0", "")
	w.moveMain("v1.2.0")
	w.setFault(fault)

	first := w.measure(s.request)
	time.Sleep(*tablePause)
	return first + "\t" + w.measure(s.request)
}

// tableWorld is a mirror with the default settings, and its source.
type tableWorld struct {
	*rig.Bench
	origin      *rig.Rig
	rules       *rig.Ruled
	source      string
	beforeFault func()

	fault    atomic.Pointer[tableFault]
	requests atomic.Int64
}

func newTableWorld(t *testing.T, source string) *tableWorld {
	origin := &rig.Rig{T: t, Up: mirrortest.New(), Sums: &fetchtest.Checksums{}}
	w := &tableWorld{origin: origin, rules: &rig.Ruled{Rig: origin}, source: source, beforeFault: func() {}}
	w.rules.Applied.Store(&artifact.Policy{})
	w.fault.Store(&tableFault{})

	for _, version := range []string{"v1.0.0", tableCommit, "v1.1.0"} {
		w.release(version, "")
	}
	w.moveMain(tableCommit)
	origin.Up.Alias(tableModule, "0123456789ab", tableCommit)
	origin.Up.Alias(tableModule, "2024.1.1", tableCommit)
	origin.Up.Alias(tableModule, "abcdef012345", "v1.0.0")

	w.start()
	return w
}

// start starts a mirror, which keeps the catalog of the previous one.
func (w *tableWorld) start() {
	t, index := w.origin.T, fetchtest.NewMemIndex()
	if w.Bench != nil {
		time.Sleep(time.Hour)
		index = w.Index
	}

	list, err := upstream.Parse("https://a.example", upstream.Config{Transport: w, RetryFor: retry.DefaultWindow})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(list.Close)
	entries, err := private.New(private.Entry{Match: tableModule, Served: true, Anyone: true, Kind: private.FromGit})
	if err != nil {
		t.Fatal(err)
	}

	w.Bench = rig.NewBench(t, nil, index, func(c *rig.Setup) {
		c.Checksums, c.Upstream, c.Health = w.origin.Sums, list, list.Health
		c.NoLookAhead, c.Direct, c.Access = true, w.source == "direct", rig.Doors{}
		c.Retry = retry.Loop{Window: retry.DefaultWindow, NoJitter: true}
		c.Policy = &policy.Enforcer{Catalog: w.rules, SetFeeds: func([]string) {},
			FeedChanges: w.rules.Malicious.Load}
		c.Policy.Now, c.Starved = time.Now, w.quorumError
		if w.fault.Load().offline {
			c.Upstream = nil
		}
		if w.source == "git" {
			c.Private, c.FirstHandTTL = entries, artifact.SourceLag+artifact.MirrorLag
		}
	})
}

func (w *tableWorld) quorumError() error {
	if w.fault.Load().noQuorum {
		return artifact.ErrNoQuorum
	}
	return nil
}

func (w *tableWorld) setFault(fault tableFault) {
	w.fault.Store(&fault)
	w.Index.FailPublish(w.quorumError())
	if fault.busy {
		rig.Fill(w.T, w.Parts.Flights.Queue, w.Parts.Flights.Queue.Size())
	}
	if fault.offline {
		w.start()
	}
	if fault.lasts > 0 {
		time.AfterFunc(fault.lasts, func() { w.setFault(tableFault{}) })
	}
}

func (w *tableWorld) release(version, files string) {
	w.origin.Add(tableModule + "@" + version + "\n-- cmd/x.go --\npackage main\n" + files)
}

func (w *tableWorld) moveMain(version string) {
	w.origin.Up.Alias(tableModule, "main", version)
	w.origin.Up.Alias(tableModule, "HEAD", version)
}

func (w *tableWorld) hold(versions ...string) {
	for _, v := range versions {
		w.wantOK("/@v/" + v + ".mod")
		w.wantOK("/@v/" + v + ".zip")
	}
}

func (w *tableWorld) unstore(version string) {
	time.Sleep(time.Second) // for the requests in the background
	rig.Unstore(w.Index, rig.LibAt(version))
}

func (w *tableWorld) wantOK(path string) {
	if got := w.get(path); got.Code != http.StatusOK {
		w.T.Fatalf("GET %s = %d %q, want 200", path, got.Code, got.Body)
	}
}

func (w *tableWorld) get(path string) *httptest.ResponseRecorder {
	ctx := context.Background()
	if deadline := w.fault.Load().deadline; deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, deadline)
		defer cancel()
	}

	got := httptest.NewRecorder()
	w.ServeHTTP(got, httptest.NewRequestWithContext(ctx, "GET", "/"+tableModule+path, nil))
	return got
}

// measure sends a request, and returns its columns of the table.
func (w *tableWorld) measure(path string) string {
	start, before := time.Now(), w.requests.Load()
	got := w.get(path)
	wait, requests := time.Since(start), w.requests.Load()-before

	response := []string{fmt.Sprint(got.Code)}
	for _, version := range []string{"v1.2.0", "v1.1.0", tableCommit, "v1.0.0"} {
		text := version
		if got.Code != http.StatusOK {
			text = "pin " + version
		}
		if strings.Contains(got.Body.String(), text) {
			response = append(response, strings.Replace(text, tableCommit, "COMMIT", 1))
			break
		}
	}
	for _, mark := range []string{"stale", "outage"} {
		if got.Header().Get("Modmirror-"+mark) == "true" {
			response = append(response, mark)
		}
	}
	return fmt.Sprintf("| %s\t%.0fs\t%d", strings.Join(response, " "), wait.Seconds(), requests)
}

func (w *tableWorld) RoundTrip(r *http.Request) (*http.Response, error) {
	// Odd latencies keep responses apart from the mirror's timers, whose order at one instant is random.
	latency := 701 * time.Microsecond
	if strings.Contains(r.URL.Path, tableModule) {
		latency = 1103 * time.Microsecond
		time.AfterFunc(time.Microsecond, func() { w.requests.Add(1) })
	}

	f := w.fault.Load()
	if !strings.Contains(r.URL.Path, f.Match) {
		f = &tableFault{}
	}
	if !task.Sleep(r.Context(), latency+f.Delay) {
		return nil, r.Context().Err()
	}
	if f.Err != nil {
		return nil, f.Err
	}

	response := httptest.NewRecorder()
	for name, values := range f.header {
		response.Header()[name] = values
	}
	if f.Status != 0 {
		http.Error(response, f.body, f.Status)
	} else {
		w.origin.Up.ServeHTTP(response, r)
	}
	return response.Result(), nil
}
