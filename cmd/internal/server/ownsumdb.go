package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// signingKeys are the keys and witnesses of a configuration.
type signingKeys struct {
	db        own.Config // has the keys and the names of the public databases
	witnesses []witness.Spec
}

func readSigningKeys(c *config.Node) (k signingKeys, err error) {
	if k.db, k.witnesses, err = c.OwnSumDB.Read(c.SumDB); err != nil {
		return k, err
	}
	if c.Bucket.ReadOnly { // a trial must not sign under the names of production
		k.db.Keys = nil
	}
	for _, key := range k.db.Keys {
		if key.File, err = filepath.Abs(key.File); err != nil { // a relative name could match a word of a message
			return k, err
		}
	}
	return k, nil
}

// signers has the parts of the own checksum database that a reload replaces.
type signers struct {
	witnesses *witness.Group
	files     map[string]bool // the key files since the start: an old signer may still report a fault
	hider     atomic.Pointer[strings.Replacer]
}

// open makes the witnesses of k. It contacts none of them.
func (s *signers) open(n *Node, k signingKeys) {
	s.witnesses = witness.New(witness.Config{Witnesses: k.witnesses, Transport: n.env.upstream,
		UserAgent: n.config.Build.UserAgent(), Log: n.log, Metrics: n.metrics})
	if s.files == nil {
		s.files = map[string]bool{}
	}
	for _, key := range k.db.Keys {
		s.files[key.File] = true
	}
	var pairs []string
	for _, file := range slices.Backward(slices.Sorted(maps.Keys(s.files))) { // a name before its prefixes
		pairs = append(pairs, file, "(key file)")
	}
	s.hider.Store(strings.NewReplacer(pairs...))
}

// replace makes the own checksum database of n sign with k.
func (s *signers) replace(n *Node, k signingKeys) {
	old := s.witnesses
	s.open(n, k)
	n.ownSumDB.Replace(k.db.Keys, s.witnesses)
	old.Close()
}

// hideFiles hides the names of the key files in text, because /status and the page are public.
func (s *signers) hideFiles(text string) string { return s.hider.Load().Replace(text) }

// openOwnSumDB is called on every node. A node without a key serves the heads that others sign.
func (n *Node) openOwnSumDB() error {
	keys, err := readSigningKeys(&n.config)
	if err != nil {
		return err
	}
	n.signers.open(n, keys)
	n.closers.add(func() { n.signers.witnesses.Close() })
	c, hide := keys.db, n.signers.hideFiles
	c.Witnesses = n.signers.witnesses
	c.Catalog, c.Node, c.Sync, c.Commit = n.replica.Own, n.replica, n.cluster.Raft.Sync, n.sumDBs.Commit
	c.Relay, c.CutOff = n.cluster.Raft.AskOwn, n.replica.CutOff
	c.LostHeads = func(name string) (heads []tlog.Tree) {
		for _, s := range n.members.Reachable() {
			if head, ok := s.LostHeads[name]; ok {
				heads = append(heads, head)
			}
		}
		return heads
	}
	c.Log = n.log
	n.connectOwnBucket(&c)
	c.Alarm = func(format string, args ...any) { n.activity.Alarm("%s", hide(fmt.Sprintf(format, args...))) }
	n.ownSumDB = own.New(c)
	n.cluster.Raft.HandleOwn(n.ownSumDB.Relayed)
	n.signing.Read = func(ctx context.Context) (*own.Status, error) {
		st, err := n.ownSumDB.Status(ctx)
		if st != nil {
			for i, name := range st.Names {
				st.Names[i].Problem = artifact.PublicText(errors.New(hide(name.Problem)), artifact.MaxPlainText)
			}
		}
		return st, err
	}
	return n.metrics.Register(&n.signing)
}
