package upstream

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

var updateRanges = flag.Bool("table.update", false, "rewrite the rows of "+rangesFile+" that have changed")

const (
	rangesFile   = "testdata/ranges.txt"
	rangesLegend = `Which requests for a broken zip have a Range header, with the default timeouts and a caller that retries.
To record it again: go test ./mirror/upstream -run TestRangeTable -table.update

The first response breaks. A row names the next responses, and after those the source works. Then it has
the result, the time and the requests, for a fast link and for one that needs 200 s for the zip.
"R" is a request with Range, "-" one without, and "*" repeats what precedes it a varying number of times.
Retries have random pauses, so a row still matches if a time differs by 4 s.

206      the requested bytes              break    a fifth of the zip, from the requested position
200      the whole zip                    cut      the first fifth of the zip, with the status 200
reset    a connection that is closed      silence  no response, while probes get one
429      has a Retry-After of 5 s         down-N   no connection for N seconds, for probes too
`
	scriptedSize = 200 * scriptedRate
	scriptedRate = 4 << 10 // bytes a second on the slow link
)

// rangeScenario is a row of the table.
type rangeScenario struct {
	script []string // the responses after the first
	// onRange, if set, is the response to each request with Range, which then skips the script.
	// "ignored" removes the header instead.
	onRange string

	hasDeadEntry bool // the list has a second entry, which accepts no connection
	isPull       bool // the first fifth has come from another node, and not from a response
}

func (s rangeScenario) String() string {
	name := strings.Join(s.script, " ")
	if s.onRange != "" {
		name = "Range " + s.onRange + ": " + name
	}
	if s.hasDeadEntry {
		name = "dead entry, " + name
	}
	if s.isPull {
		name = "pull, " + name
	}
	return name
}

type rangeSection struct {
	about     string
	scenarios []rangeScenario
}

func rangeSections() []rangeSection {
	var sequences, picky, long, deadEntry, pull []rangeScenario
	for _, script := range scriptsAfter(nil) {
		sequences = append(sequences, rangeScenario{script: script})
	}

	for _, onRange := range strings.Fields("ignored cut reset silence 404 416 429 500 503") {
		for _, script := range []string{
			"200", "cut", "cut cut", "cut cut cut", "reset", "503", "cut 503", "404",
			"cut cut 503", "503 cut cut", "503 503 503",
		} {
			picky = append(picky, rangeScenario{onRange: onRange, script: strings.Fields(script)})
		}
		pull = append(pull, rangeScenario{onRange: onRange, script: []string{"200"}, isPull: true})
	}
	for _, onRange := range strings.Fields("ignored cut reset 404 500") {
		deadEntry = append(deadEntry, rangeScenario{onRange: onRange, script: []string{"cut", "cut"}, hasDeadEntry: true})
	}
	for _, step := range strings.Fields("206 break reset 503") {
		pull = append(pull, rangeScenario{script: []string{step}, isPull: true})
	}

	for _, script := range []string{
		"down-25", "down-30", "down-60", "reset break reset break reset break", "cut break cut break cut break",
		"break silence silence", "break silence silence silence", "cut cut cut cut cut cut cut",
	} {
		long = append(long, rangeScenario{script: strings.Fields(script)})
	}

	return []rangeSection{
		{"Sources that always treat Range in one way; the named responses are for the other requests", picky},
		{"The same, in front of \"|\" and an entry that accepts no connection", deadEntry},
		{"The first fifth has come from another node, and not from a response", pull},
		{"Outages and longer sequences", long},
		{"Every sequence of up to three responses", sequences},
	}
}

// scriptsAfter returns the scripts of up to three responses that begin with prefix.
func scriptsAfter(prefix []string) (scripts [][]string) {
	for _, step := range strings.Fields("206 200 break cut reset silence 404 429 500 503") {
		script := append(slices.Clone(prefix), step)
		if step == "206" || step == "200" || len(script) == 3 {
			scripts = append(scripts, script)
		} else {
			scripts = append(scripts, scriptsAfter(script)...)
		}
	}
	return scripts
}

func TestRangeTable(t *testing.T) {
	recorded, err := os.ReadFile(rangesFile)
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]string{}
	for row := range strings.Lines(string(recorded)) {
		name, _, _ := strings.Cut(row, " | ")
		rows[strings.TrimSpace(name)] = row
	}

	var table strings.Builder
	table.WriteString(rangesLegend)
	for _, section := range rangeSections() {
		fmt.Fprintf(&table, "\n== %s\n", section.about)
		for _, s := range section.scenarios {
			got := fmt.Sprintf("%-36s | %-26s | %s\n", s, s.run(t, false), s.run(t, true))
			if want := rows[s.String()]; isSameRow(got, want) {
				got = want
			} else if !*updateRanges {
				t.Errorf("\n got %swant %s", got, want)
			}
			table.WriteString(got)
		}
	}

	if *updateRanges {
		if err := os.WriteFile(rangesFile, []byte(table.String()), 0o666); err != nil {
			t.Fatal(err)
		}
	} else if !t.Failed() && table.String() != string(recorded) {
		t.Errorf("%s has other rows or headings than the test; record it again", rangesFile)
	}
}

// A failing source gets one request a second, which all its broken zips must share.
func TestManyZipsOutlastASourceThatRejectsRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sources := map[string]*scriptedSource{"": {}} // by the first element of the path; "" gets the probes
		for i := range 16 {
			sources[fmt.Sprintf("m%d.example", i)] = &scriptedSource{script: []string{"break"}, onRange: "reset", isSlow: true}
		}
		transport := roundTrip(func(r *http.Request) (*http.Response, error) {
			return sources[strings.Split(r.URL.Path, "/")[1]].RoundTrip(r)
		})
		l := parse(t, "https://a.example", Config{Transport: transport, RetryFor: retry.DefaultWindow})

		var clients sync.WaitGroup
		for i := range len(sources) - 1 {
			clients.Go(func() {
				if err := downloadZip(t.Context(), l, fmt.Sprintf("m%d.example", i), 0); err != nil {
					t.Errorf("zip %d: %v", i, err)
				}
			})
		}
		clients.Wait()
	})
}

// The nodes of a cluster try in turn, and many balancers give up after a minute.
func TestZipThatKeepsBreakingFailsWithinAMinute(t *testing.T) {
	for _, onRange := range []string{"ignored", "empty"} {
		t.Run(onRange, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := &scriptedSource{onRange: onRange, script: slices.Repeat([]string{"cut"}, 1000)}
				l := parse(t, "https://a.example", Config{Transport: source, RetryFor: retry.DefaultWindow})

				began := time.Now()
				err := downloadZip(t.Context(), l, "example.com/m", 0)
				took, want := time.Since(began), retry.DefaultWindow*3/2
				if !errors.Is(err, artifact.ErrUnavailable) || (took-want).Abs() > 2*latePause {
					t.Errorf("got %v after %v, want an outage after about %v", err, took, want)
				}
			})
		})
	}
}

// A pull has peers, which send nothing while it waits for the upstream.
func TestPullSoonGetsItsTurnBack(t *testing.T) {
	for _, c := range []struct {
		name     string
		source   *scriptedSource
		requests string
	}{
		{"a response brings bytes and breaks", &scriptedSource{script: []string{"break"}}, "R"},
		{"the source ignores Range and breaks", &scriptedSource{onRange: "ignored", script: []string{"cut"}}, "R"},
		{"a 206 brings nothing", &scriptedSource{onRange: "empty", script: []string{"cut"}}, "R-"},
		{"each request fails", &scriptedSource{script: strings.Fields("500 500 500")}, "R-"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := parse(t, "https://a.example", Config{Transport: c.source, RetryFor: retry.DefaultWindow})
				m := module.Version{Path: "example.com/m", Version: "v1.0.0"}
				resume := &artifact.Resume{HasOtherSources: true, Offset: scriptedSize / 2}

				began := time.Now()
				err := l.Open(m).Fetch(t.Context(), artifact.Zip, resume, discardInto(resume))
				if took := time.Since(began); err == nil || took > latePause || c.source.requests != c.requests {
					t.Errorf("got %v after %v and the requests %q, want an error within %v and %q",
						err, took, c.source.requests, latePause, c.requests)
				}
			})
		})
	}
}

// A request that was never sent says nothing about Range.
func TestThrottledPullMakesNoLateAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &scriptedSource{script: strings.Fields("429 429")}
		l := parse(t, "https://a.example", Config{Transport: source, RetryFor: retry.DefaultWindow})
		m := module.Version{Path: "example.com/m", Version: "v1.0.0"}
		resume := &artifact.Resume{HasOtherSources: true, Offset: scriptedSize / 2}
		if err := l.Open(m).Fetch(t.Context(), artifact.Zip, resume, discardInto(resume)); err == nil {
			t.Fatal("the source has responded with 429, but the pull succeeded")
		}

		before := source.requests
		err := l.Open(m).Fetch(t.Context(), artifact.Zip, resume, discardInto(resume))
		if err == nil || source.requests != before {
			t.Errorf("during the Retry-After: got %v and the requests %q, want an error and still %q", err, source.requests, before)
		}
	})
}

func isSameRow(a, b string) bool {
	return slices.EqualFunc(strings.Fields(a), strings.Fields(b), func(a, b string) bool {
		x, errX := time.ParseDuration(a)
		y, errY := time.ParseDuration(b)
		return a == b || errX == nil && errY == nil && (x-y).Abs() <= 4*time.Second
	})
}

// repeatedRequests matches the runs of requests whose length depends on random pauses.
var repeatedRequests = regexp.MustCompile(`(R)R{4,}|(-)-{5,}|(-R)(?:-R){2,}-*`)

// run downloads the zip on the fake clock, and returns the result, the time and the requests.
func (s rangeScenario) run(t *testing.T, isSlow bool) (cell string) {
	synctest.Test(t, func(t *testing.T) {
		source := &scriptedSource{script: append([]string{"break"}, s.script...), onRange: s.onRange, isSlow: isSlow}
		goproxy, kept := "https://a.example", int64(0)
		if s.hasDeadEntry {
			goproxy += "|https://dead.example"
		}
		if s.isPull {
			source.script, kept = s.script, scriptedSize/5
		}
		l := parse(t, goproxy, Config{Transport: source, RetryFor: retry.DefaultWindow})

		began := time.Now()
		err := downloadZip(t.Context(), l, "example.com/m", kept)

		result := "fails"
		switch {
		case err == nil:
			result = "ok"
		case errors.Is(err, fs.ErrNotExist):
			result = "404"
			if !strings.HasSuffix(source.requests, "-") {
				t.Errorf("%s: the 404 is the response to a request with Range", s)
			}
		case !errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded):
			t.Errorf("%s: got %v, want an outage", s, err)
		}

		requests := repeatedRequests.ReplaceAllString(source.requests, "$1$2$3*")
		cell = fmt.Sprintf("%-5s %3.0fs %s", result, time.Since(began).Seconds(), requests)
	})
	return cell
}

// downloadZip fetches a zip as a node does for a client. With kept bytes, it acts as a pull.
func downloadZip(ctx context.Context, l *List, path string, kept int64) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()

	return retry.Loop{Window: retry.DefaultWindow, NoJitter: true}.Do(ctx, func(ctx context.Context) error {
		m := module.Version{Path: path, Version: "v1.0.0"}
		resume := &artifact.Resume{HasOtherSources: kept > 0, Offset: kept}
		err := l.Open(m).Fetch(ctx, artifact.Zip, resume, discardInto(resume))
		if resume.HasOtherSources {
			kept = resume.Offset
		}
		return err
	})
}

// discardInto returns a receiver that only counts its bytes.
func discardInto(resume *artifact.Resume) func(io.Reader, int64, string) error {
	return func(body io.Reader, _ int64, _ string) error {
		n, err := io.Copy(io.Discard, body)
		resume.Offset = max(resume.Offset, resume.Start+n)
		return err
	}
}

// scriptedSource is the transport to a source of one zip.
type scriptedSource struct {
	onRange string
	isSlow  bool

	mu        sync.Mutex // guards the fields below
	script    []string
	requests  string
	downUntil time.Time
}

// next notes a request, and returns its step of the script and the first byte to send.
func (s *scriptedSource) next(r *http.Request) (step string, start int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case r.URL.Host == "dead.example" || time.Now().Before(s.downUntil):
		return "down", 0
	case r.URL.Path == "/": // a probe
		return "404", 0
	}

	if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &start); err == nil {
		s.requests += "R"
	} else {
		s.requests += "-"
	}

	if s.onRange == "ignored" {
		start = 0
	}
	switch {
	case start > 0 && s.onRange != "":
		return s.onRange, start
	case len(s.script) == 0:
		return "206", start
	}

	step, s.script = s.script[0], s.script[1:]
	if seconds, ok := strings.CutPrefix(step, "down-"); ok {
		d, _ := time.ParseDuration(seconds + "s")
		step, s.downUntil = "down", time.Now().Add(d)
	}
	return step, start
}

func (s *scriptedSource) RoundTrip(r *http.Request) (*http.Response, error) {
	step, start := s.next(r)
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: http.NoBody}
	switch step {
	case "down":
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case "reset":
		return nil, &net.OpError{Op: "read", Err: syscall.ECONNRESET}
	case "silence":
		<-r.Context().Done()
		return nil, context.Cause(r.Context())
	case "429":
		resp.Header.Set("Retry-After", "5")
		fallthrough
	case "404", "416", "500", "503":
		resp.StatusCode, _ = strconv.Atoi(step)
		return resp, nil
	case "200", "cut":
		start = 0
	}

	if start > 0 {
		resp.StatusCode = http.StatusPartialContent
		resp.Header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", start, scriptedSize-1, scriptedSize))
	}
	body := &scriptedBody{ctx: r.Context(), left: scriptedSize - start, isSlow: s.isSlow}
	resp.Body, resp.ContentLength = body, int64(body.left)
	if step == "break" || step == "cut" {
		body.left = min(body.left, scriptedSize/5)
	}
	if step == "empty" {
		body.left = 0
	}
	return resp, nil
}

// scriptedBody has arbitrary content, which the test never reads.
type scriptedBody struct {
	ctx    context.Context
	left   int
	isSlow bool
}

func (b *scriptedBody) Read(p []byte) (int, error) {
	n := min(len(p), b.left)
	if n == 0 {
		return 0, io.EOF
	}
	if b.isSlow && !task.Sleep(b.ctx, time.Duration(n)*time.Second/scriptedRate) {
		return 0, b.ctx.Err()
	}

	b.left -= n
	return n, nil
}

func (*scriptedBody) Close() error { return nil }
