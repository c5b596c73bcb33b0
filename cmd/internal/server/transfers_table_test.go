//go:build long

package server

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/replicate/catalog"
)

var updateTransfers = flag.Bool("table.update", false, "rewrite the rows of "+transfersFile+" that have changed")

const (
	transfersFile   = "testdata/transfers.txt"
	transfersLegend = `What becomes of one zip on each path and kind of link, with whole nodes and the default timeouts.
To record it again: go test -tags long ./cmd/internal/server -run TestTransferTable -table.update

A row has the result, the time, the bytes on the link as a multiple of the zip, and the number of
requests for the zip at the upstream. After the 504 of --client-wait, the client sends its request
again. "cut" is a broken connection. "waiting" and "missing" are the states after 14 minutes.
Retries have random pauses, so a row still matches if its numbers differ by a fifth, or by 6 s.
Where those pauses decide between 503 and 504, a row has only the first response, as "503 or 504".

The zip has 3 MiB. The fault affects only the connections that carry it, so heartbeats pass.
"trickling" is 500 bytes a second. "silent-once" silences one connection in the middle of the zip,
and "silent" all later ones too. "breaking" has 80 KiB/s, and resets each connection after 5 s.
`
	tableZipSize = 3 * mib
)

var tableLinks = []struct {
	name  string
	shape memnet.Shape
}{
	{"fast", memnet.Shape{}},
	{"20KiB", memnet.Shape{Rate: 20 * kib}},
	{"4KiB", memnet.Shape{Rate: 4 * kib}},
	{"trickling", memnet.Shape{Rate: 500}},
	{"silent-once", memnet.Shape{SilentAfter: tableZipSize / 2}},
	{"silent", memnet.Shape{SilentAfter: tableZipSize / 2, StaysSilent: true}},
	{"breaking", memnet.Shape{Rate: 80 * kib, ResetAfter: 400 * kib}},
}

// randomRows matches the rows whose status and numbers depend on random pauses.
var randomRows = regexp.MustCompile(`^(pull|push|relay)/(trickling|silent)$`)

var unavailableRow = transferRow{result: "503 or 504"}

// transferPath starts nodes. It returns the links that the zip must cross, and a function that
// transfers it and returns the result.
type transferPath func(s *transferSite, z testZip) (links []memnet.Link, transfer func() string)

var tablePaths = []struct {
	name, about string
	prepare     transferPath
}{
	{"client", "a client downloads a stored zip", toClient},
	{"upload", "a client uploads a zip", fromClient},
	{"upstream", "a single node fetches for a client", fromUpstream},
	{"pull", "a node with --no-upstream pulls from another zone for a client", fromPeer("--no-upstream")},
	{"pull-or-fetch", "the same, but the node has a fast upstream", fromPeer("")},
	{"push", "a voter sends a new zip to two others over one link, while a client waits", toPeers},
	{"relay", "like pull, through another node of the client's zone", throughRelay},
	{"refill", "a node with --no-upstream pulls in the background", toReplica},
	{"edge", "an edge fetches from its primary for a client", toEdge},
	{"follower", "a mirror with --follow copies in the background", toFollower},
}

func toClient(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	n := s.single()
	s.store(n, z)

	// A silent link would hide from the client when the node gives up.
	s.servers[0].ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			s.net.wires.Reset(func(from, _ string) bool { return from == laptopIP })
		}
	}
	return []memnet.Link{{From: n.ip, To: laptopIP}}, func() string { return s.download(n, z) }
}

func fromClient(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	n := s.single()
	secret := s.addToken(n, catalog.Token{Name: "release", Publish: []string{"*"}})
	z = newTestZip(simUploaded+"/m", len(z.data), "")

	return linksTo(laptopIP, n), func() string {
		ctx, cancel := context.WithTimeout(s.t.Context(), transferPatience)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, http.MethodPut, urlOf(n)+zipPath(z.Version), bytes.NewReader(z.data))
		s.must(err)
		r.SetBasicAuth("ci", secret)

		result, _ := s.send(r)
		return result
	}
}

func fromUpstream(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	n := s.single()
	return linksTo(simUpstream, n), func() string { return s.download(n, z) }
}

func fromPeer(flags string) transferPath {
	return func(s *transferSite, z testZip) ([]memnet.Link, func() string) {
		nodes := s.cluster("a1", "b1 --role=replica "+flags)
		return linksTo(nodes[0].ip, nodes[1]), func() string { return s.download(nodes[1], z) }
	}
}

func toPeers(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	nodes := s.cluster("a1 --on-quorum-loss=fail", "b1 --no-upstream", "c1 --no-upstream")
	return linksTo(nodes[0].ip, nodes[1:]...), func() string { return s.download(nodes[0], z) }
}

func throughRelay(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	far, relay, n := s.zoneWithRelay(z)
	return linksTo(far.ip, relay, n), func() string { return s.download(n, z) }
}

// zoneWithRelay starts a cluster in which n gets z from far through relay.
func (s *transferSite) zoneWithRelay(z testZip) (far, relay, n *simNode) {
	nodes := s.cluster("a1", "b1 --role=replica --no-upstream", "b2 --role=replica --no-upstream")
	far, relay, n = nodes[0], nodes[1], nodes[2]
	if route := n.serving().n.members.Neighbours(true).Route(artifact.RefOf(z.data).Digest); len(route.Relays) == 0 {
		relay, n = n, relay
	}
	return far, relay, n
}

func toReplica(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	nodes := s.cluster("a1", "b1 --role=replica --no-upstream")
	return linksTo(nodes[0].ip, nodes[1]), func() string {
		s.store(nodes[0], z)
		return waitForCopy(nodes[1], z)
	}
}

func toEdge(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	primary := s.single()
	edge := s.edgeOf(primary)
	return linksTo(primary.ip, edge), func() string { return s.download(edge, z) }
}

func toFollower(s *transferSite, z testZip) ([]memnet.Link, func() string) {
	primary := s.single()
	follower := s.followerOf(primary)
	return linksTo(primary.ip, follower), func() string {
		s.store(primary, z)
		return waitForCopy(follower, z)
	}
}

// transferRow is the outcome of a transfer.
type transferRow struct {
	result                    string
	seconds, copies, requests float64
}

func (r transferRow) String() string {
	if r == unavailableRow {
		return fmt.Sprintf("%-19s |", r.result)
	}
	return fmt.Sprintf("%-19s | %4.0fs  %4.1fx  %.0f", r.result, r.seconds, r.copies, r.requests)
}

func (r transferRow) matches(want transferRow) bool {
	near := func(got, want, slack float64) bool { return math.Abs(got-want) <= max(want/5, slack) }
	return r.result == want.result && near(r.seconds, want.seconds, 6) &&
		near(r.copies, want.copies, 0.1) && near(r.requests, want.requests, 0)
}

// measure runs a transfer over links of some shape. size is that of all its zips.
func (s *transferSite) measure(shape memnet.Shape, links []memnet.Link, size int, transfer func() string) transferRow {
	s.trace.add("test", "the transfer begins")
	wire, begin := s.net.wires.Narrow(shape, links...), time.Now()
	result := transfer()

	return transferRow{
		result:   result,
		seconds:  time.Since(begin).Seconds(),
		copies:   float64(wire.Carried()) / float64(size),
		requests: float64(len(s.zipRequests())),
	}
}

func TestTransferTable(t *testing.T) {
	rows := readTransferTable(t)
	table := transfersLegend

	addRow := func(name string, run func(*transferSite) transferRow) {
		t.Run(name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				s.asksOnce = randomRows.MatchString(name)
				got := run(s)
				s.t.Log(got)
				if s.asksOnce && (got.result == "503" || got.result == "504") {
					got = unavailableRow
				}

				switch {
				case got.matches(rows[name]):
				case *updateTransfers:
					rows[name] = got
				default:
					s.t.Errorf("%s differs:\n got %v\nwant %v", transfersFile, got, rows[name])
				}
			})
		})
		table += fmt.Sprintf("%-25s | %v\n", name, rows[name])
	}

	for _, path := range tablePaths {
		table += fmt.Sprintf("\n== %s: %s\n", path.name, path.about)
		for _, link := range tableLinks {
			link.shape.BulkOnly = true
			addRow(path.name+"/"+link.name, func(s *transferSite) transferRow {
				z := s.release("example.com/m", tableZipSize)
				links, transfer := path.prepare(s, z)
				return s.measure(link.shape, links, len(z.data), transfer)
			})
		}
	}
	for _, group := range tableScenarios {
		table += fmt.Sprintf("\n== %s: %s\n", group.name, group.about)
		for _, row := range group.rows {
			addRow(group.name+"/"+row.name, row.run)
		}
	}

	if *updateTransfers {
		if err := os.WriteFile(transfersFile, []byte(table), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func readTransferTable(t *testing.T) map[string]transferRow {
	text, err := os.ReadFile(transfersFile)
	if err != nil {
		t.Fatal(err)
	}

	rows := map[string]transferRow{}
	for line := range strings.Lines(string(text)) {
		cells := strings.Split(line, "|")
		if len(cells) != 3 {
			continue
		}

		row := transferRow{result: strings.TrimSpace(cells[1])}
		_, err := fmt.Sscanf(cells[2], "%fs %fx %f", &row.seconds, &row.copies, &row.requests)
		if err != nil && row != unavailableRow {
			t.Fatalf("%s: %q: %v", transfersFile, line, err)
		}
		rows[strings.TrimSpace(cells[0])] = row
	}
	return rows
}
