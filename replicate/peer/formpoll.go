package peer

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// This file contains the first half of each round of [Form]: a node without a cluster polls the
// nodes in --join, to learn which of them are running and whether they already have a cluster.

// addresses returns the addresses to poll: those from --join, plus the servers of the founding
// proposal that this node has accepted, if any. It also updates n.maxAddresses for possibleNodes.
func (n *bootstrapper) addresses(ctx context.Context, accepted *record) []string {
	addrs, err := n.seeds.Resolve(ctx, n.config.Resolver)
	if err != nil {
		n.warn("cannot look up all of --join, trying again", "err", err)
	}
	n.maxAddresses = max(n.maxAddresses, len(addrs))

	if accepted != nil {
		for _, m := range accepted.Proposal.Servers {
			addrs = append(addrs, m.Address)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// pollAll polls the given addresses, and returns the states of the other nodes that responded,
// keyed by node ID. It also updates n.reachableIDs and n.addressCount.
func (n *bootstrapper) pollAll(ctx context.Context, addrs []string) map[string]formState {
	self := n.link.Self()
	states := map[string]formState{}
	addressCount := map[string]int{}
	var mu sync.Mutex // guards states and addressCount
	var g errgroup.Group
	g.SetLimit(16)

	for _, addr := range addrs {
		if addr == self.Address {
			mu.Lock()
			addressCount[self.Node]++
			mu.Unlock()
			continue
		}

		g.Go(func() error {
			st, err := n.pollOne(ctx, addr)
			if err != nil {
				n.warnNoState(addr, err)
				return nil
			}

			mu.Lock()
			defer mu.Unlock()
			addressCount[st.Hello.Node]++
			if st.Hello.Node != self.Node {
				states[st.Hello.Node] = st
			}
			return nil
		})
	}
	_ = g.Wait() // no call returns an error

	n.mu.Lock()
	n.reachableIDs = slices.Sorted(maps.Keys(states))
	n.mu.Unlock()
	n.addressCount = addressCount
	return states
}

func (n *bootstrapper) warnNoState(addr string, err error) {
	if n.link.reportRefusal(err) {
		n.warn("the handshake with a node in --join was refused, trying again", "address", addr, "err", err)
		return
	}
	n.warnIfLate("a node in --join does not respond, trying again", "address", addr, "err", err)
}

// possibleNodes returns an upper bound on the number of nodes that could take part in founding a
// cluster. Each address in --join that does not answer counts as a separate node.
func (n *bootstrapper) possibleNodes() int {
	count := n.maxAddresses
	for _, a := range n.addressCount {
		count -= a - 1 // a node with several addresses counts once
	}
	if n.addressCount[n.link.Self().Node] == 0 {
		count++ // this node is not listed in --join, so count it separately
	}
	return count
}

func (n *bootstrapper) pollOne(ctx context.Context, addr string) (st formState, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	b, err := n.link.Call(ctx, Request{Addr: addr, Path: "/v1/form"}, nil, maxFormMessage)
	if err != nil {
		return st, err
	}
	return parseFormState(b)
}

// existingCluster returns the id of the cluster that the polled nodes belong to, and the members to
// ask for admission. The id is empty if they belong to no cluster, or to different ones.
func (n *bootstrapper) existingCluster(states map[string]formState) (cluster string, members []Member) {
	for _, st := range states {
		c := st.Hello.Cluster
		if c == "" && st.Formed {
			c = st.Proposal.Cluster
		}
		if c == "" {
			continue
		}

		if cluster != "" && c != cluster {
			n.warn("the nodes in --join belong to different clusters, so this one joins none: correct --join",
				"cluster", cluster, "other", c)
			return "", nil
		}
		cluster = c
		if st.Leader != nil {
			members = append(members, *st.Leader)
		}
	}

	for _, st := range states {
		if st.Hello.Cluster == cluster || st.Formed {
			members = append(members, st.Hello.Member())
		}
	}
	return cluster, members
}
