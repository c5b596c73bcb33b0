//go:build long

package server

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/replicate"
)

func (z *zones) wantQuorum(n *simNode, want string) {
	z.t.Helper()
	if got := n.serving().n.cluster.Observer.View(z.t.Context()).Quorum().String(); !strings.HasSuffix(got, want) {
		z.t.Errorf("%s says %q, want %q", n.name, got, want)
	}
}

func (z *zones) wantNoWrites(n *simNode) {
	z.t.Helper()
	if a, _ := n.serving().ask("/readyz?writes"); a.status != http.StatusServiceUnavailable {
		z.t.Errorf("%s: /readyz?writes = %d, want 503", n.name, a.status)
	}
	z.get(n, "/readyz")
}

func TestVoterThatCannotWriteIsNotCounted(t *testing.T) {
	for _, fault := range simLogFaults {
		t.Run(string(fault), func(t *testing.T) {
			inZones(t, 1, nil, func(z *zones) {
				lead, broken, other := z.roles()
				z.wantQuorum(other, "1 more may fail")

				broken.disk.setLogFault(fault, time.Minute)
				z.get(lead, harness.ArtifactPath(z.add("m", 1, 1000)[0], artifact.Zip))
				z.sleep(15 * time.Second)

				for _, n := range z.nodes {
					z.wantQuorum(n, "no more may fail")
					if a := z.get(n, "/metrics"); !strings.Contains(string(a.body), "modmirror_cluster_failed_voters 1\n") {
						z.t.Errorf("the metrics of %s have no failed voter", n.name)
					}
				}

				err := lead.serving().n.replica.Membership.Remove(z.t.Context(), other.serving().n.replica.ID())
				if !errors.As(err, new(*replicate.QuorumError)) {
					z.t.Errorf("Remove of the healthy follower = %v, want a QuorumError", err)
				}
				z.get(other, "/readyz?writes")
			})
		})
	}
}

func TestIdleVoterWithBrokenDiskIsNotCounted(t *testing.T) {
	for name, breakDisk := range map[string]func(*simDisk){
		"read-only": func(d *simDisk) { d.failOnce(syscall.EROFS) },
		"hung":      func(d *simDisk) { d.setSlow(time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			inZones(t, 1, nil, func(z *zones) {
				_, broken, other := z.roles()
				breakDisk(broken.disk)
				z.sleep(45 * time.Second)
				z.wantQuorum(other, "no more may fail")

				broken.disk.setSlow(0)
				z.awaits("no write hangs", func() bool { return broken.serving().n.health.Hanging() == nil })
			})
		})
	}
}

func TestLeaderIsNotReadyForWritesIfNoFollowerCanWrite(t *testing.T) {
	for _, fault := range []simLogFault{simAllFull, simCatalogFull} {
		t.Run(string(fault), func(t *testing.T) {
			inZones(t, 1, nil, func(z *zones) {
				lead := z.lead().node
				for _, n := range z.others(lead) {
					n.disk.setLogFault(fault, 30*time.Second)
				}
				z.startLargeProposal(lead)
				z.sleep(20 * time.Second)

				z.wantNoWrites(lead)
				z.wantQuorum(lead, "too few can write, nothing new is committed")
				z.awaits("the problems end", func() bool { return z.problemsOn(lead) == "" })
			})
		})
	}
}

// The follower still gets heartbeats, and reaches the other follower.
func TestFollowerWithHalfBrokenLinkToLeaderIsNotCounted(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead, x, y := z.roles()
		z.net.wires.DropLarge(way{x.ip, lead.ip}.link(), 1400)
		z.sleep(40 * time.Second)

		z.wantNoWrites(x)
		z.wantQuorum(y, "no more may fail")
		z.net.heal()
		z.awaitAll()
	})
}

// Heartbeats and status polls pass, but each connection that carries a zip fails.
func TestNodeIsNotReadyForWritesWhileItsZipsReachNoQuorum(t *testing.T) {
	for name, shape := range map[string]memnet.Shape{
		"reset":  {BulkOnly: true, ResetAfter: 100 * kib},
		"silent": {BulkOnly: true, SilentAfter: 100 * kib, StaysSilent: true},
	} {
		t.Run(name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				zips := s.releaseMany(2, 200*kib)
				nodes := s.cluster("a1 --on-quorum-loss=fail", "b1 --no-upstream", "c1 --no-upstream")
				want := func(z testZip, status int) {
					got := s.download(nodes[0], z)
					a, _ := nodes[0].serving().ask("/readyz?writes")
					if got != fmt.Sprint(status) || a.status != status {
						s.t.Errorf("download = %s, /readyz?writes = %d %q, want %d for both", got, a.status, a.body, status)
					}
				}

				links := linksTo(nodes[0].ip, nodes[1:]...)
				s.net.wires.Narrow(shape, links...)
				want(zips[0], http.StatusServiceUnavailable)

				s.net.wires.Narrow(memnet.Shape{}, links...)
				want(zips[1], http.StatusOK)
			})
		})
	}
}
