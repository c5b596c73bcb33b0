//go:build long

package server

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/mirrortest/memnet"
)

// A transferScenario sets up a site, and measures a row of the table.
type transferScenario func(*transferSite) transferRow

type namedScenario struct {
	name string
	run  transferScenario
}

// tableScenarios are the rows of the table that need more than a path and a link.
var tableScenarios = []struct {
	name, about string
	rows        []namedScenario
}{
	{"racks", "three nodes share an uplink that needs 240 s for all zips, and each node requests them", []namedScenario{
		{"one-zone", overSharedUplink(0, "a1", "a2", "a3")},
		{"one-zone-12-zips", overSharedUplink(11, "a1", "a2", "a3")},
		{"three-zones", overSharedUplink(0, "a1", "b1", "c1")},
	}},
	{"one-link", "a node pulls a stored zip, and one link leads to both its peer and the upstream", []namedScenario{
		{"breaking", overOneLink(memnet.Shape{Rate: 80 * kib, ResetAfter: 400 * kib})},
	}},
	{"range", "the upstream's first response breaks halfway, and requests with Range fail or get odd responses", []namedScenario{
		{"closed", withRange(closeConnection)},
		{"unanswered", withRange(func(_ http.ResponseWriter, r *http.Request, _ []byte, _ int) { <-r.Context().Done() })},
		{"404", withRange(sendStatus(http.StatusNotFound))},
		{"500", withRange(sendStatus(http.StatusInternalServerError))},
		{"503", withRange(sendBusy)},
		{"200-rest", withRange(func(w http.ResponseWriter, r *http.Request, zip []byte, _ int) { w.Write(zip[offsetOf(r):]) })},
		{"200-page", withRange(func(w http.ResponseWriter, _ *http.Request, _ []byte, _ int) { fmt.Fprint(w, "<p>Blocked") })},
		{"206-parts", withRange(sendPart)},
	}},
	{"restart", "the same break, and then the next two requests fail, with or without Range", []namedScenario{
		{"closed", withTwoFailures(closeConnection)},
		{"closed-and-cut", withTwoFailures(closeThenCut)},
		{"502", withTwoFailures(sendStatus(http.StatusBadGateway))},
	}},
	{"tunnel", "a client at 20 KiB/s loses its network after 10 s", []namedScenario{
		{"65s", withLostNetwork(65 * time.Second)},
		{"280s", withLostNetwork(280 * time.Second)},
	}},
	{"late", "a second client arrives 290 s into a download of 384 s", []namedScenario{
		{"upstream", withLateClient(func(s *transferSite) *simNode { return s.single() })},
		{"owner", withLateClient(func(s *transferSite) *simNode { return s.cluster("a1", "b1 --role=replica --no-upstream")[1] })},
		{"edge", withLateClient(func(s *transferSite) *simNode { return s.edgeOf(s.single()) })},
	}},
	{"removed", "the version is removed 30 s into a transfer at 40 KiB/s; the disks are searched a minute after it", []namedScenario{
		{"upstream", withRemoval(fromUpstream)},
		{"pull", withRemoval(fromPeer("--no-upstream"))},
		{"push", withRemoval(toPeers)},
		{"edge", withRemoval(toEdge)},
	}},
	{"crawling", "a download has 2 KiB/s; the result is the status after a 504 and --zip-timeout", []namedScenario{
		{"upstream", withCrawl(fromUpstream)},
		{"pull", withCrawl(fromPeer("--no-upstream"))},
		{"edge", withCrawl(toEdge)},
	}},
}

// overSharedUplink downloads count small zips, and another with the remaining bytes.
func overSharedUplink(count int, names ...string) transferScenario {
	const rate, size, total = 16 * kib, 240 * kib, 240 * 16 * kib
	return func(s *transferSite) transferRow {
		zips := append(s.releaseMany(count, size), s.release("example.com/last", total-count*size))
		s.net.setTrip(time.Millisecond)
		nodes := s.cluster(names...)

		shape := memnet.Shape{Rate: rate, BulkOnly: true}
		return s.measure(shape, linksTo(simUpstream, nodes...), total, s.crowd(nodes, zips...))
	}
}

func overOneLink(shape memnet.Shape) transferScenario {
	shape.BulkOnly = true
	return func(s *transferSite) transferRow {
		z := s.release("example.com/m", tableZipSize)
		links, transfer := fromPeer("")(s, z)
		links = append(links, memnet.Link{From: simUpstream, To: links[0].To})
		return s.measure(shape, links, len(z.data), transfer)
	}
}

func closeConnection(http.ResponseWriter, *http.Request, []byte, int) { panic(http.ErrAbortHandler) }

func closeThenCut(w http.ResponseWriter, _ *http.Request, zip []byte, nth int) {
	if nth == 3 {
		w.Header().Set("Content-Length", fmt.Sprint(len(zip)))
		w.Write(zip[:64*kib])
	}
	panic(http.ErrAbortHandler)
}

func sendStatus(status int) zipSender {
	return func(w http.ResponseWriter, _ *http.Request, _ []byte, _ int) { w.WriteHeader(status) }
}

// sendBusy sends a Retry-After, so that random pauses do not decide the number of requests.
func sendBusy(w http.ResponseWriter, _ *http.Request, _ []byte, _ int) {
	w.Header().Set("Retry-After", "10")
	w.WriteHeader(http.StatusServiceUnavailable)
}

// sendPart sends only the beginning of the requested range, as RFC 9110 allows.
func sendPart(w http.ResponseWriter, r *http.Request, zip []byte, nth int) {
	r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", offsetOf(r), offsetOf(r)+400*kib))
	sendRange(w, r, zip, nth)
}

func offsetOf(r *http.Request) (offset int) {
	fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &offset)
	return offset
}

func withRange(send zipSender) transferScenario {
	return afterBreak(send, func(r *http.Request, _ int) bool { return offsetOf(r) > 0 })
}

func withTwoFailures(send zipSender) transferScenario {
	return afterBreak(send, func(_ *http.Request, nth int) bool { return nth <= 3 })
}

// afterBreak breaks the first response, and passes some of the later requests to send.
func afterBreak(send zipSender, applies func(r *http.Request, nth int) bool) transferScenario {
	return func(s *transferSite) transferRow {
		s.source.http.SetKeepAlivesEnabled(false) // or net/http would retry on each idle connection
		s.sendZip = func(w http.ResponseWriter, r *http.Request, zip []byte, nth int) {
			switch {
			case nth == 1:
				abortHalfway(w, zip)
			case applies(r, nth):
				send(w, r, zip, nth)
			default:
				sendRange(w, r, zip, nth)
			}
		}

		z := s.release("example.com/m", tableZipSize)
		links, transfer := fromUpstream(s, z)
		defer s.wantNoAlarm()
		return s.measure(memnet.Shape{}, links, len(z.data), transfer)
	}
}

func withLostNetwork(gap time.Duration) transferScenario {
	return func(s *transferSite) transferRow {
		z := s.release("example.com/m", tableZipSize)
		links, transfer := toClient(s, z)

		time.AfterFunc(10*time.Second, func() { s.interrupt(links[0], gap, false) })
		return s.measure(memnet.Shape{Rate: 20 * kib}, links, len(z.data), transfer)
	}
}

func withLateClient(start func(*transferSite) *simNode) transferScenario {
	return func(s *transferSite) transferRow {
		z, n := s.release("example.com/m", tableZipSize), start(s)

		shape := memnet.Shape{Rate: 8 * kib, BulkOnly: true}
		return s.measure(shape, linksTo(simUpstream, s.nodes[0]), len(z.data), func() string {
			var first string
			s.clients.Go(func() { first, _ = s.get(s.t.Context(), n, z) })
			time.Sleep(290 * time.Second)

			second, _ := s.get(s.t.Context(), n, z)
			s.clients.Wait()
			return first + ", " + second
		})
	}
}

func withRemoval(prepare transferPath) transferScenario {
	return func(s *transferSite) transferRow {
		z := s.release("example.com/m", tableZipSize)
		links, transfer := prepare(s, z)

		time.AfterFunc(30*time.Second, func() {
			removal := artifact.Removal{Module: z.Version, Time: time.Now(), By: "operator", Reason: "a password"}
			if _, err := s.nodes[0].serving().n.replica.Retention.Remove(s.t.Context(), removal); err != nil {
				s.t.Error(err)
			}
		})
		got := s.measure(memnet.Shape{Rate: 40 * kib, BulkOnly: true}, links, len(z.data), transfer)

		time.Sleep(time.Minute)
		got.result += fmt.Sprintf(", %d copies", s.countFiles(z.data))
		return got
	}
}

// countFiles returns how many files of all nodes have the given content.
func (s *transferSite) countFiles(content []byte) (count int) {
	for _, n := range s.nodes {
		filepath.WalkDir(n.data, func(name string, _ fs.DirEntry, _ error) error {
			if b, _ := os.ReadFile(name); bytes.Equal(b, content) {
				count++
			}
			return nil
		})
	}
	return count
}

func withCrawl(prepare transferPath) transferScenario {
	return func(s *transferSite) transferRow {
		z := s.release("example.com/m", tableZipSize)
		links, _ := prepare(s, z)
		n := s.nodes[len(s.nodes)-1]

		return s.measure(memnet.Shape{Rate: 2 * kib, BulkOnly: true}, links, len(z.data), func() string {
			s.get(s.t.Context(), n, z)
			if waitOnFakeClock(func() bool { return strings.Contains(slowDownloadOf(n), z.Path) }) {
				return string(problem.SlowDownload)
			}
			return "ok"
		})
	}
}

// slowDownloadOf returns what the status of a node says about slow downloads, or "".
func slowDownloadOf(n *simNode) string {
	life := n.serving()
	all := life.n.later.reporter.problems(life.ctx)
	return strings.Join(slices.DeleteFunc(all, func(p problem.Problem) bool { return p.Kind != problem.SlowDownload }).Lines(), "")
}

// The zip needs 128 s.
func TestStatusNamesOnlyADownloadThatFailsClients(t *testing.T) {
	for _, tt := range []struct {
		name, host, flags string
		givesUp           time.Duration // the client's own timeout
		want              string
	}{
		{"504", "example.com", "--client-wait=30s", time.Hour, `example.com/m@v1.0.0 .* at [34]\.\d KB/s: node a1 has .* restart`},
		{"private", privateHost, "--client-wait=30s", time.Hour, `^the download of a private module has failed`},
		{"a balancer gives up", "example.com", "", 30 * time.Second, `example.com/m@v1.0.0`},
		{"the client still waits", "example.com", "", time.Hour, `^$`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				z := s.release(tt.host+"/m", 512*kib)
				nodes := s.cluster("a1", "b1 --role=replica --no-upstream --zip-timeout=1m "+tt.flags)
				s.net.wires.Narrow(memnet.Shape{Rate: 4 * kib, BulkOnly: true}, linksTo(simUpstream, nodes[0])...)

				ctx, cancel := context.WithTimeout(s.t.Context(), tt.givesUp)
				defer cancel()
				s.clients.Go(func() { s.get(ctx, nodes[1], z) })

				for i, want := range []string{`^$`, tt.want, `^$`} {
					time.Sleep(50 * time.Second)
					if got := slowDownloadOf(nodes[1]); !regexp.MustCompile(want).MatchString(got) {
						s.t.Errorf("the problem after %d s = %q, want %#q", 50*(i+1), got, want)
					}
				}
			})
		})
	}
}

func TestPrefaceOfHTTP2AtAPlainPortIsRefused(t *testing.T) {
	withTransfers(t, func(s *transferSite) {
		conn, err := s.laptop.Transport.(*http.Transport).DialContext(s.t.Context(), "tcp", s.single().ip+":3000")
		s.must(err)
		defer conn.Close()

		fmt.Fprint(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
		var status int
		if _, err := fmt.Fscanf(conn, "HTTP/1.1 %d", &status); status/100 != 4 {
			s.t.Errorf("got the status %d, %v; want a 4xx", status, err)
		}
	})
}
