//go:build wan

package failover

import (
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/replicatetest/wannet"
)

// lastingFault is a way in which a network half works. README.md describes each one.
type lastingFault struct {
	name       string
	begin      func(*trial)
	hitsLeader bool
	hitsAll    bool

	// padding is the size of the public zips that the builds in the healthy zones need.
	padding int
	// losesQuorum is set if the victim cannot commit. Promise 16 then excepts its new records.
	losesQuorum bool
}

func (f lastingFault) String() string { return f.name }

var lastingFaults = append(forBothRoles(faultsOfOneZone),
	lastingFault{name: "dns-slow-everywhere", begin: func(t *trial) { t.slowDNS(t.Nodes...) }, hitsAll: true})

var faultsOfOneZone = []lastingFault{
	{name: "link-slow", begin: (*trial).slowLink, padding: 500_000},
	{name: "link-lossy", begin: (*trial).lossyLink},
	{name: "uplink-slow", begin: (*trial).slowUplink, padding: 2_000_000},
	{name: "mtu-peers", begin: func(t *trial) { t.degrade(t.peers(), t.tunnel(), t.tunnel()) }, losesQuorum: true},
	{name: "mtu-one-way", begin: (*trial).oneWayTunnel, losesQuorum: true},
	{name: "mtu-site", begin: func(t *trial) { t.degrade(t.outside(), t.tunnel(), t.tunnel()) }, losesQuorum: true},
	{name: "dns-slow", begin: func(t *trial) { t.slowDNS(t.victim.node) }},
}

func forBothRoles(faults []lastingFault) (both []lastingFault) {
	for _, atFollower := range faults {
		atLeader := atFollower
		atLeader.hitsLeader = true
		atLeader.name += "-leader"
		atFollower.name += "-follower"
		both = append(both, atLeader, atFollower)
	}
	return both
}

func (t *trial) peers() []string { return []string{t.others[0].name, t.others[1].name} }

func (t *trial) outside() []string { return append(t.peers(), internet) }

// degrade puts one link between the victim's zone and some zones or hosts. The single node gets an
// equal link, so that the two do not compete.
func (t *trial) degrade(far []string, inbound, outbound wannet.Policy) {
	t.T.Logf("  from %v: %+v; back: %+v", far, inbound, outbound)
	for _, near := range [][]string{{t.victim.name}, {alone}} {
		t.net.Share(far, near, inbound)
		t.net.Share(near, far, outbound)
	}
}

func (t *trial) slowLink() {
	slow := t.link
	slow.Rate, slow.Queue = 500_000<<t.random.IntN(3), 64<<10
	t.degrade(t.outside(), slow, slow)
}

func (t *trial) lossyLink() {
	lossy := t.link
	lossy.Loss = float64(5+t.random.IntN(11)) / 100
	t.degrade(t.outside(), lossy, lossy)
}

// slowUplink spares the git host, because promise 16 excepts a slow link to it.
func (t *trial) slowUplink() {
	slow := t.link
	slow.Rate, slow.Queue = 256_000, 32<<10
	t.degrade([]string{"upstream"}, slow, t.link)
}

// tunnel drops large packets. Heartbeats pass, but a TLS handshake or a zip does not.
func (t *trial) tunnel() wannet.Policy { return wannet.Policy{Delay: t.link.Delay, MTU: 1400} }

func (t *trial) oneWayTunnel() {
	if t.random.IntN(2) == 0 {
		t.degrade(t.peers(), t.tunnel(), t.link)
	} else {
		t.degrade(t.peers(), t.link, t.tunnel())
	}
}

// slowDNS also resets the open connections, which would hide the fault.
func (t *trial) slowDNS(members ...*harness.Node) {
	delay := time.Duration(6+t.random.IntN(5)) * time.Second
	t.T.Logf("  a lookup takes %v", delay)

	for _, n := range append([]*harness.Node{t.single}, members...) {
		t.dns[n].delay.Store(int64(delay))
		for _, far := range []string{"n1", "n2", "n3", internet} {
			t.net.Reset(n.Name, far)
		}
	}
}

func (t *trial) heal() {
	t.healNetwork()
	for _, server := range t.dns {
		server.delay.Store(0)
	}
}
