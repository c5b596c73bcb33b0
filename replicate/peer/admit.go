package peer

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// access is the level of checks that a stream or request needs.
type access uint8

const (
	asMember access = iota // both nodes are in the same cluster
	asFresh                // one or both may have no cluster yet
	asProbe                // like asFresh, but without the check for a second process
)

// admit returns why the caller h is refused, or nil. The argument to is the id of the node that the
// caller expects here. If it is empty, the caller accepts any node.
func (l *Link) admit(ctx context.Context, h Hello, to string, level access) *Refusal {
	self := l.Self()
	if r := l.retiredRefusal(); r != nil && h.Role != "" { // a CLI command has no role
		return r
	}
	if to != "" && to != self.Node {
		return refuseOther(to, self, self.Address)
	}
	if r := l.checkHellos(h, self, level); r != nil {
		return r
	}

	if level != asProbe {
		if r := l.checkDuplicate(ctx, h); r != nil {
			return r
		}
	}
	if l.config.Check != nil {
		if err := l.config.Check(h); err != nil {
			return asRefusal(err)
		}
	}

	if level != asProbe {
		l.remember(h)
	}
	return nil
}

// checkHellos refuses h if it is a second process with this node's id, or belongs to another
// cluster. With asMember, both nodes must also have a cluster.
func (l *Link) checkHellos(h, self Hello, level access) *Refusal {
	switch {
	case h.Node == self.Node && h.Boot != self.Boot:
		return refuseTwice(h, self)
	case h.Cluster == self.Cluster && (h.Cluster != "" || level != asMember):
		return nil
	case h.Cluster != "" && self.Cluster != "":
		if l.config.RecoveredFrom != nil {
			if at, ok := l.config.RecoveredFrom(h.Cluster); ok {
				return refuseLeftBehind(h, self, at)
			}
		}
		return refuseForeign(h, self)
	case level != asMember:
		return nil
	case h.Cluster == "":
		return refuseFresh(h, self)
	}
	return refuseFresh(self, h)
}

// checkResponder returns why the node h, which has answered at addr, is refused, or nil. The
// argument to is the id of the expected node, if there is one.
func (l *Link) checkResponder(h Hello, to, addr string, level access) *Refusal {
	if to != "" && h.Node != to {
		return refuseOther(to, h, addr)
	}
	return l.checkHellos(h, l.Self(), level)
}

// checkDuplicate refuses h if an admitted process with the same node id still runs. That detects a
// copied data directory while the original runs. Once the original has stopped, only a lower count
// of starts reveals the copy.
func (l *Link) checkDuplicate(ctx context.Context, h Hello) *Refusal {
	l.mu.Lock()
	old, ok := l.known[h.Node]
	l.mu.Unlock()
	if !ok || old.Boot == h.Boot {
		return nil
	}

	if h.Starts == 0 && old.Starts > 0 {
		return RefuseStarting(h)
	}
	if h.Starts < old.Starts {
		return RefuseClone(h, old)
	}

	stillRuns, _, _ := l.probes.Do(h.Node+" "+h.Boot, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		there, err := l.Probe(ctx, old.Address)
		return err == nil && there.Node == old.Node && there.Boot == old.Boot, nil
	})
	if stillRuns.(bool) {
		return refuseTwice(h, old)
	}
	return nil
}

func (l *Link) remember(h Hello) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if _, ok := l.known[h.Node]; !ok && len(l.known) >= maxKnown {
		clear(l.known) // only holders of the token get here; entries come back with the next hello
	}
	l.known[h.Node] = h
}

// Probe returns the hello of the node at addr.
func (l *Link) Probe(ctx context.Context, addr string) (Hello, error) {
	resp, err := l.Do(ctx, Request{Addr: addr, Path: "/v1/hello"})
	if err != nil {
		return Hello{}, err
	}
	defer resp.Body.Close()

	h, err := l.parseHello(resp.Header.Get(helloHeader))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	return h, err
}
