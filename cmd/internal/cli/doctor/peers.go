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

// peers connects to the local node, the addresses of --join, and the members that they report.
func (c *checker) peers(ctx context.Context) {
	node := client.Client{TokenFile: c.TokenFile, TLS: c.TLS}
	addrs := c.seeds(ctx)
	if r := c.Running; r != nil {
		// Put the local node first. Problems are taken from the first view, and other nodes learn
		// of this node's problems only after a delay.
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

	views := c.views(ctx, node, addrs)
	var more []string
	for _, v := range views {
		for _, m := range v.Nodes {
			if m.Address != "" && !slices.Contains(addrs, m.Address) && !c.isStoppedSelf(ctx, m.Address) {
				addrs = append(addrs, m.Address)
				more = append(more, m.Address)
			}
		}
	}
	views = append(views, c.views(ctx, node, more)...)
	if len(views) == 0 {
		return
	}

	first := views[0]
	for _, v := range views {
		if v.Cluster != first.Cluster {
			c.add(Fail, "peers", "correct --join, or stop the node that is in the wrong cluster and run modmirror cluster reset --keep-blobs there",
				"%s and %s belong to different clusters", first.NameOf(first.From), v.NameOf(v.From))
		}
	}
	for _, problem := range first.Problems {
		c.add(Warn, "peers", "see modmirror cluster status", "%s reports: %s", first.NameOf(first.From), problem)
	}
}

// seeds resolves the --join list to addresses. All nodes share that list, so it usually includes
// this node, whose address is left out if it is not running.
func (c *checker) seeds(ctx context.Context) (addrs []string) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	seeds, err := peer.ParseSeeds(c.Join)
	if err == nil {
		addrs, err = seeds.Resolve(ctx, net.DefaultResolver)
	}
	if err != nil {
		c.add(Fail, "dns", "check the names in --join and /etc/resolv.conf", "%v", err)
	}
	return slices.DeleteFunc(addrs, func(addr string) bool { return c.isStoppedSelf(ctx, addr) })
}

func (c *checker) isStoppedSelf(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.Running == nil && isOwn(ctx, addr, c.PeerListen)
}

func (c *checker) isRunningSelf(ctx context.Context, addr string) bool {
	return c.Running != nil && (addr == c.Running.Peer || isOwn(ctx, addr, c.PeerListen))
}

// isOwn reports whether a connection to addr would reach the given listen address on this machine.
func isOwn(ctx context.Context, addr, listen string) bool {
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

// views asks each address for its view of the cluster. Nodes that do not respond are left out.
func (c *checker) views(ctx context.Context, node client.Client, addrs []string) []cluster.View {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	views := make([]cluster.View, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { views[i] = c.view(ctx, node, addr) })
	}
	wg.Wait()
	return slices.DeleteFunc(views, func(v cluster.View) bool { return v.Cluster == "" })
}

func (c *checker) view(ctx context.Context, node client.Client, addr string) cluster.View {
	node.Peer = addr
	asked := time.Now()
	v, err := node.View(ctx)

	var (
		refusal *peer.Refusal
		dns     *net.DNSError
		network *net.OpError
	)
	switch {
	case err == nil:
		c.ok("peers", "%s answers at %s", v.NameOf(v.From), addr)
		if !v.At.IsZero() && !c.isRunningSelf(ctx, addr) {
			c.clock(v.NameOf(v.From), asked, v.At, v.At)
		}
	case errors.Is(err, client.ErrNoCluster):
		c.add(Warn, "peers", "start all nodes that --bootstrap-expect counts", "%v", err)
	case errors.As(err, &refusal):
		c.add(Fail, "peers", "check that this is an internal port, and that all nodes have the same cluster token or CA",
			"%s: %s", addr, refusal.Text)
	case errors.As(err, &dns):
		c.add(Fail, "peers", "check the name in --join or --advertise, and /etc/resolv.conf", "%s: %v", addr, dns)
	default:
		if errors.As(err, &network) {
			err = network.Err
		}
		c.add(Fail, "peers", "start that node, and open its internal port in the firewall",
			"%s is unreachable: %v", addr, err)
	}
	return v
}
