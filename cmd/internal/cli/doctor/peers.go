package doctor

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// checkPeers connects to the local node, the addresses in --join, and the members that they report.
func (c *checker) checkPeers(ctx context.Context) {
	node := client.Client{TokenFile: c.Node.Cluster.TokenFile, TLS: c.Node.Cluster.TLS}
	addrs := c.resolveJoinList(ctx)
	if r := c.Running; r != nil {
		// Only the first node's list of problems is reported below. Put the local node first,
		// because other nodes learn of its problems only after a delay.
		addrs = slices.Insert(addrs, 0, r.Peer)
		if node.TokenFile == "" && node.TLS.IsZero() {
			node.TokenFile, node.TLS = r.TokenFile, r.TLS
		}
	}

	if node.TokenFile == "" && node.TLS.IsZero() {
		return
	}
	if _, err := node.Credentials("doctor"); err != nil {
		c.add(Fail, "peers", "check --cluster-token-file, or --peer-ca, --peer-cert and --peer-key", "%v", err)
		return
	}

	views := c.fetchViews(ctx, node, addrs)
	var discovered []string
	for _, v := range views {
		for _, m := range v.Nodes {
			if m.Address != "" && !slices.Contains(addrs, m.Address) && !c.isStoppedSelf(ctx, m.Address) {
				addrs = append(addrs, m.Address)
				discovered = append(discovered, m.Address)
			}
		}
	}
	views = append(views, c.fetchViews(ctx, node, discovered)...)
	if len(views) == 0 {
		return
	}

	first := views[0]
	for _, v := range views {
		if v.Cluster != first.Cluster {
			c.add(Fail, "peers", "correct --join; a node that has a cluster stays in it, see docs/install.md#three-nodes",
				"%s and %s belong to different clusters", first.NameOf(first.From), v.NameOf(v.From))
		}
	}
	c.checkQuorum(first.Quorum())
	for _, problem := range first.Problems {
		c.add(Warn, "peers", "see modmirror cluster status", "%s reports: %s", first.NameOf(first.From), problem)
	}
}

// checkQuorum fails for a voter that cannot write, as [checker.fetchView] does for an unreachable one.
func (c *checker) checkQuorum(q cluster.Quorum) {
	if q.Voters > 1 && q.ReadOnly > 0 {
		c.add(Fail, "peers", "repair the voters that cannot write before you stop another; see modmirror cluster status", "%s", q)
	}
}

// resolveJoinList resolves the --join list to addresses. All nodes share that list, so it usually
// includes this node, whose address is left out if it is not running.
func (c *checker) resolveJoinList(ctx context.Context) (addrs []string) {
	seeds, err := peer.ParseSeeds(c.Node.Cluster.Join)
	if err == nil {
		addrs, err = seeds.Resolve(ctx, net.DefaultResolver)
	}
	if err != nil {
		c.add(Fail, "dns", "check the names in --join and /etc/resolv.conf", "%v", err)
	}
	return slices.DeleteFunc(addrs, func(addr string) bool { return c.isStoppedSelf(ctx, addr) })
}

// isStoppedSelf reports whether addr belongs to the node being checked, and that node is stopped.
func (c *checker) isStoppedSelf(ctx context.Context, addr string) bool {
	return c.Running == nil && reachesListener(ctx, addr, c.Node.Cluster.PeerListen)
}

func (c *checker) isRunningSelf(ctx context.Context, addr string) bool {
	return c.Running != nil && (addr == c.Running.Peer || reachesListener(ctx, addr, c.Node.Cluster.PeerListen))
}

// reachesListener reports whether a connection to addr would reach the given listen address on this
// machine.
func reachesListener(ctx context.Context, addr, listen string) bool {
	host, port, _ := net.SplitHostPort(addr)
	if _, own, _ := net.SplitHostPort(listen); port != own {
		return false
	}

	// A DNS failure can be ignored here, because it is reported when the address is dialed.
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if bound, err := net.ResolveTCPAddr("tcp", listen); err == nil && bound.IP != nil && !bound.IP.IsUnspecified() {
		return slices.ContainsFunc(ips, bound.IP.Equal)
	}

	interfaces, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(ips, net.IP.IsLoopback) || slices.ContainsFunc(interfaces, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && slices.ContainsFunc(ips, n.IP.Equal)
	})
}

// fetchViews asks each address for its view of the cluster. Nodes that do not respond are left out.
func (c *checker) fetchViews(ctx context.Context, node client.Client, addrs []string) []cluster.View {
	peer.AwaitNames(ctx, addrs...)
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	views := make([]cluster.View, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { views[i] = c.fetchView(ctx, node, addr) })
	}
	wg.Wait()
	return slices.DeleteFunc(views, func(v cluster.View) bool { return v.Cluster == "" })
}

// fetchView asks the node at addr for its view of the cluster, and records whether it answered.
func (c *checker) fetchView(ctx context.Context, node client.Client, addr string) cluster.View {
	node.Peer = addr
	sentAt := time.Now()
	v, err := node.View(ctx)

	var (
		refusal *peer.Refusal
		dnsErr  *net.DNSError
		netErr  *net.OpError
	)
	switch {
	case err == nil:
		c.ok("peers", "%s responds at %s", v.NameOf(v.From), addr)
		if !v.At.IsZero() && !c.isRunningSelf(ctx, addr) {
			c.checkClock(v.NameOf(v.From), sentAt, v.At, v.At)
		}
	case errors.Is(err, client.ErrNoCluster):
		c.add(Warn, "peers", "start all nodes that --bootstrap-expect counts", "%v", err)
	case errors.As(err, &refusal):
		c.add(Fail, "peers", "check that this is an internal port, and that all nodes have the same cluster token or CA",
			"%s: %s", addr, refusal.Text)
	case errors.As(err, &dnsErr):
		c.add(Fail, "peers", "check the name in --join or --advertise, and /etc/resolv.conf", "%s: %v", addr, dnsErr)
	default:
		if errors.As(err, &netErr) {
			err = netErr.Err
		}
		c.add(Fail, "peers", "start that node, and open its internal port in the firewall",
			"%s is unreachable: %v", addr, err)
	}
	return v
}
