package cluster

import (
	"context"
	"sync"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/replicate/peer"
)

const (
	warmConns    = 8           // connections to each distant voter
	warmInterval = time.Minute // shorter than the time for which the pool keeps an idle connection
	warmTimeout  = 5 * time.Second
)

// keepWarm keeps connections for blobs open to the voters that get new zips from this node, until
// ctx is done. Otherwise the first zips of a build would wait two more round trips, for TCP and TLS.
func (c *Cluster) keepWarm(ctx context.Context) {
	var due map[string]time.Time // by node ID; a node that was unreachable is due at once

	for task.Sleep(ctx, time.Second) {
		next := make(map[string]time.Time)
		var requests sync.WaitGroup

		for _, m := range c.config.Members.zipReceivers() {
			next[m.ID] = due[m.ID]
			if time.Now().Before(due[m.ID]) {
				continue
			}

			next[m.ID] = time.Now().Add(warmInterval)
			for range warmConns {
				requests.Go(func() { c.touch(ctx, m) })
			}
		}

		requests.Wait()
		due = next
	}
}

// touch sends an empty request over a connection for blobs. Status polls report any failure.
func (c *Cluster) touch(ctx context.Context, m peer.Member) {
	ctx, cancel := context.WithTimeout(ctx, warmTimeout)
	defer cancel()

	q := peer.Request{Node: m.ID, Addr: m.Address, Path: "/v1/hello", Bulk: true}
	_, _ = c.config.Link.Call(ctx, q, nil, maxStatus)
}

// zipReceivers returns the reachable voters in distant zones, if this node fetches their zips; see
// [Owners.NearLeader].
func (m *Members) zipReceivers() (receivers []peer.Member) {
	if !m.Distant() {
		return nil
	}

	voters := m.voters()
	if lead, ok := m.Leader(); !ok || lead.Zone != m.Zone || !voters[m.self().ID] {
		return nil
	}

	for _, s := range m.all() {
		if voters[s.ID] && s.Healthy && m.inDistantZone(s) {
			receivers = append(receivers, s.Member)
		}
	}
	return receivers
}
