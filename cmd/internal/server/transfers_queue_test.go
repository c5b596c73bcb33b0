//go:build long

package server

import (
	"fmt"
	"testing"
	"time"

	"modmirror/mirror/mirrortest/memnet"
)

// A node has only 16 connections to a peer, and each copy holds one for two minutes.
func TestCopyWaitsBehindOtherSlowCopies(t *testing.T) {
	withTransfers(t, func(s *transferSite) {
		const count, size = 20, 512 * kib
		var zips []testZip
		for i := range count {
			zips = append(zips, s.release(fmt.Sprintf("%s/m%d", privateHost, i), size))
		}
		nodes := s.cluster("a1", "b1 --no-upstream", "c1 --no-upstream")
		s.net.wires.Narrow(memnet.Shape{Rate: 32 * kib, BulkOnly: true}, linksTo(nodes[0].ip, nodes[2])...)

		shape := memnet.Shape{Rate: 64 * kib, BulkOnly: true}
		got := s.measure(shape, linksTo(nodes[0].ip, nodes[1]), count*size, s.crowd(nodes[:1], zips...))
		s.wantArrival(got, 5*time.Minute, 1.1)
		if got := len(s.zipRequests()); got != count {
			s.t.Errorf("the upstream got %d requests for zips, want %d", got, count)
		}
	})
}
