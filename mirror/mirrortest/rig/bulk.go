package rig

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/bulk"
)

// bulkNet is the network of a cluster for bulk pulls.
type bulkNet struct {
	Mu      sync.Mutex
	Tamper  func(refs []artifact.Ref, answer []byte) []byte // guarded by mu; nil: none
	Unknown bool                                            // guarded by mu; the peer runs an earlier version
	Asked   int                                             // guarded by mu; requests
}

// bulkPeers is a FakePeers that sends the blobs of node 0 in bulk.
type bulkPeers struct {
	*FakePeers
	net *bulkNet
}

func (p *bulkPeers) FetchBulk(ctx context.Context, refs []artifact.Ref, take func([]int, io.Reader, string) bulk.Result) error {
	p.net.Mu.Lock()
	tamper, unknown := p.net.Tamper, p.net.Unknown
	p.net.Asked++
	p.net.Mu.Unlock()
	if unknown {
		return errors.ErrUnsupported
	}
	again, err := bulk.ParseRequest(bulk.AppendRequest(nil, refs))
	if err != nil {
		return err
	}
	var answer bytes.Buffer
	if err := p.Cluster.Nodes[0].GiveBulk(ctx, again, &answer); err != nil {
		return err
	}
	b := answer.Bytes()
	if tamper != nil {
		b = tamper(refs, b)
	}
	asked := make([]int, len(refs))
	for i := range asked {
		asked[i] = i
	}
	take(asked, bytes.NewReader(b), Name(0))
	return nil
}

// NewBulkCluster returns three nodes with bulk pulls, and count zips that node 2 lacks.
func NewBulkCluster(t *testing.T, count int, options ...func(*Setup)) (*Cluster, *bulkNet, []artifact.Ref) {
	t.Helper()
	net := &bulkNet{}
	c := NewCluster(t, 3, append(options, func(cf *Setup) { cf.Peers = &bulkPeers{cf.Peers.(*FakePeers), net} })...)
	c.Set(func() { c.Down[2] = true })
	refs := c.Fill(count)
	c.Set(func() { c.Down[2] = false })
	return c, net, refs
}

func (n *Node) Whole(refs []artifact.Ref) {
	n.T.Helper()
	for i, ref := range refs {
		if err := n.Store.Verify(n.T.Context(), ref); err != nil {
			n.T.Errorf("blob %d: %v", i, err)
		}
	}
}

// Lie stores a zip that does not match its record on the first two nodes, and commits it.
func (c *Cluster) Lie() artifact.Manifest {
	const honest = "example.com/lie@v1.0.0\n-- go.mod --\nmodule example.com/lie\n"
	lie := c.Up.Artifact(c.Up.Add(honest+"-- evil.go --\npackage evil\n"), artifact.Zip) // a valid zip of this version, but with the wrong sum
	mv := c.Up.Add(honest)
	zip, mod := c.Up.Sums(mv)
	c.Sums.Set(mv, zip, mod)
	man, err := artifact.NewManifest(mv, c.Sums.Records()[mv])
	if err != nil {
		c.T.Fatal(err)
	}
	man.Zip = artifact.RefOf(lie)
	for _, liar := range c.Nodes[:2] {
		d, err := liar.Store.Create(int64(len(lie)))
		if err != nil {
			c.T.Fatal(err)
		}
		if _, err := d.Write(lie); err != nil {
			c.T.Fatal(err)
		}
		if _, err := d.Commit(); err != nil {
			c.T.Fatal(err)
		}
	}
	c.Set(func() {
		p := artifact.Publication{Manifest: man}
		if err := c.Agreed.Merge(p); err != nil {
			c.T.Error(err)
		}
		c.Commit(c.Nodes[0], Entry{Manifest: &p})
	})
	return man
}
