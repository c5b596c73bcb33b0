package peer

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

const (
	// lookupTimeout allows for a dead nameserver, which costs 5 s for each search domain.
	lookupTimeout = 45 * time.Second
	// slowLookup is the age of a lookup from which dials use the previous result.
	slowLookup = 300 * time.Millisecond
)

// nameCache resolves the host names of nodes. Each dial looks its name up, because a node may have
// moved. But elections and status polls cannot wait for slow DNS, so the previous result stands in
// for a lookup that is slow or fails. That is safe, because the handshake checks who responds.
type nameCache struct {
	lookupHost func(ctx context.Context, host string) ([]string, error)

	mu      sync.Mutex
	lookups map[string]*lookup // the latest for each host; guarded by mu
}

// lookup is one query for a host. It outlives its callers, so that their retries get its result.
type lookup struct {
	began    time.Time
	previous []string

	done chan struct{} // closed once the fields below are set
	ips  []string
	err  error
}

// systemNames is shared by all links of the process, because a command may open several.
var systemNames = newNameCache(net.DefaultResolver.LookupHost)

func newNameCache(lookupHost func(context.Context, string) ([]string, error)) *nameCache {
	return &nameCache{lookupHost: lookupHost, lookups: map[string]*lookup{}}
}

// AwaitNames looks up the hosts of the given addresses, so that later dials need not wait for slow
// DNS. Call it before a request that has a short timeout and is not retried. The dial reports a
// failed lookup.
func AwaitNames(ctx context.Context, addrs ...string) {
	var wg sync.WaitGroup
	for _, addr := range addrs {
		if host, _, err := net.SplitHostPort(addr); err == nil {
			wg.Go(func() { _, _ = systemNames.resolve(ctx, host) })
		}
	}
	wg.Wait()
}

// resolve returns the IP addresses of a host.
func (c *nameCache) resolve(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{host}, nil
	}

	l := c.start(host)
	if l.previous != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, l.began.Add(slowLookup))
		defer cancel()
	}

	switch {
	case task.Await(ctx, l.done):
		return l.ips, l.err
	case l.previous != nil:
		return l.previous, nil
	}
	return nil, &net.DNSError{UnwrapErr: ctx.Err(), Err: "no response yet", Name: host, IsTimeout: true}
}

// start returns the running lookup of a host, or begins one.
func (c *nameCache) start(host string) *lookup {
	c.mu.Lock()
	defer c.mu.Unlock()

	l := &lookup{began: time.Now(), done: make(chan struct{})}
	if last := c.lookups[host]; last != nil {
		select {
		case <-last.done:
			l.previous = last.ips
		default:
			return last
		}
	}

	c.lookups[host] = l
	go c.run(l, host)
	return l
}

func (c *nameCache) run(l *lookup, host string) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()

	l.ips, l.err = c.lookupHost(ctx, host)
	dnsErr, ok := errors.AsType[*net.DNSError](l.err)
	isDeleted := ok && dnsErr.IsNotFound
	if l.err != nil && !isDeleted && l.previous != nil {
		l.ips, l.err = l.previous, nil
	}
}
