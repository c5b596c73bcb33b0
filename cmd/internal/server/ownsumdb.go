package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/own"
	"modmirror/sumdb/witness"
)

// ownFeature runs the cluster's own checksum database. It exists on every node, because even a node
// without a signing key serves the tree heads that other nodes sign.
type ownFeature struct {
	n       *storeLayer
	db      *own.DB
	monitor own.Monitor // reports the status and metrics of db
	signers signers
}

func openOwnFeature(n *storeLayer) (*ownFeature, error) {
	keys, err := readSigningKeys(&n.config)
	if err != nil {
		return nil, err
	}

	o := &ownFeature{n: n}
	o.signers.open(n.baseLayer, keys)
	n.parts.onClose(func() { o.signers.witnesses.Close() })

	c := keys.db
	c.Catalog, c.Node, c.Sync, c.Commit = n.replica.Own, n.replica, n.cluster.Raft.Sync, n.sumDBs.Commit
	c.Relay, c.CutOff, c.LostHeads = n.cluster.Raft.AskOwn, n.replica.CutOff, o.lostHeads
	c.Witnesses, c.Alarm, c.Log = o.signers.witnesses, o.alarm, n.log
	connectOwnBucket(n.clusterLayer, &c)

	o.db = own.New(c)
	o.monitor.Read = o.publicStatus
	n.cluster.Raft.HandleOwn(o.db.Relayed)
	return o, o.monitor.Metrics().Register(n.metrics)
}

// lostHeads implements [own.Config.LostHeads] with the statuses of the other nodes.
func (o *ownFeature) lostHeads(name string) (heads []tlog.Tree) {
	for _, s := range o.n.members.Reachable() {
		if head, ok := s.LostHeads[name]; ok {
			heads = append(heads, head)
		}
	}
	return heads
}

func (o *ownFeature) alarm(format string, args ...any) {
	o.n.activity.Alarm("%s", o.signers.hideFiles(fmt.Sprintf(format, args...)))
}

// publicStatus returns the database's status with sensitive details removed, so that it can be
// shown to any client.
func (o *ownFeature) publicStatus(ctx context.Context) (*own.Status, error) {
	st, err := o.db.Status(ctx)
	if st != nil {
		for i, name := range st.Names {
			problem := errors.New(o.signers.hideFiles(name.Problem))
			st.Names[i].Problem = artifact.PublicText(problem, artifact.MaxPlainText)
		}
	}
	return st, err
}

// replaceKeys makes the database sign with k.
func (o *ownFeature) replaceKeys(k signingKeys) {
	old := o.signers.witnesses
	o.signers.open(o.n.baseLayer, k)
	o.db.Replace(k.db.Keys, o.signers.witnesses)
	old.Close()
}

func (o *ownFeature) run(ctx context.Context) error {
	var g sync.WaitGroup
	g.Go(func() { o.db.Run(ctx) })
	g.Go(func() { o.monitor.Run(ctx) })
	g.Wait()
	return nil
}

func (o *ownFeature) describe(ctx context.Context, s *api.Status) {
	var err error
	if s.OwnSumDB, err = o.monitor.Status(ctx); err != nil {
		s.Ready = okOr(err)
	}
}

func (o *ownFeature) problems(ctx context.Context, l *problemList) {
	st, _ := o.monitor.Status(ctx) // catalog damage is reported elsewhere
	if st == nil || o.n.config.Bucket.ReadOnly {
		return
	}

	others := o.n.members.Reachable()
	for _, name := range st.Names {
		l.addOwnName(name, others)
	}
}

func (l *problemList) addOwnName(name own.NameStatus, others []cluster.Status) {
	kind := "own-sumdb"
	if name.Lost > 0 {
		kind = "own-sumdb-fork"
	}

	// Older releases do not report which signing keys they hold, so assume that they have this one.
	mayHaveKey := func(s cluster.Status) bool { return s.Rules == nil || slices.Contains(s.Signs, name.Name) }
	hasSigner := name.HasKey || slices.ContainsFunc(others, mayHaveKey)

	warnings := name.Warnings()
	if len(warnings) == 0 && name.State == own.Active && !hasSigner {
		kind = "own-sumdb-key"
		warnings = []string{"no node that answers has its key, so new versions cannot be verified; start one with --own-sumdb-key-file"}
	}

	for _, warning := range warnings {
		l.add(kind, "checksum database %s: %s", name.Name, warning)
	}
}

// signingNames returns the names of the own checksum database for which this node has the key.
func (o *ownFeature) signingNames(ctx context.Context) (names []string) {
	if st, _ := o.monitor.Status(ctx); st != nil {
		for _, name := range st.Names {
			if name.HasKey {
				names = append(names, name.Name)
			}
		}
	}
	return names
}

// signingKeys holds the signing keys and witnesses that are configured for the cluster's own
// checksum database.
type signingKeys struct {
	// db is a partial configuration that contains the signing keys and the names of the public
	// databases.
	db        own.Config
	witnesses []witness.Spec
}

func readSigningKeys(c *config.Node) (k signingKeys, err error) {
	if k.db, k.witnesses, err = c.OwnSumDB.Read(c.SumDB); err != nil {
		return k, err
	}
	// A read-only trial node must not sign with the production keys.
	if c.Bucket.ReadOnly {
		k.db.Keys = nil
	}

	for _, key := range k.db.Keys {
		// hideFiles redacts these paths in messages. Make them absolute, because a relative name
		// such as "key" could match an ordinary word.
		if key.File, err = filepath.Abs(key.File); err != nil {
			return k, err
		}
	}
	return k, nil
}

// signers holds the parts of the own checksum database that a reload replaces.
type signers struct {
	witnesses *witness.Group
	// files lists every key file used so far. Replaced files are kept, because error messages may
	// still mention them.
	files map[string]bool
	hider atomic.Pointer[strings.Replacer]
}

// open creates the witness clients, without contacting them, and records the key files that
// hideFiles must redact.
func (s *signers) open(n *baseLayer, k signingKeys) {
	s.witnesses = witness.New(witness.Config{Witnesses: k.witnesses, Transport: n.env.upstream,
		UserAgent: n.config.Build.UserAgent(), Log: n.log, Metrics: n.metrics})

	if s.files == nil {
		s.files = map[string]bool{}
	}
	for _, key := range k.db.Keys {
		s.files[key.File] = true
	}

	var pairs []string
	// Use reverse order, so that a path such as "key2" is replaced before its prefix "key" can
	// match.
	for _, file := range slices.Backward(slices.Sorted(maps.Keys(s.files))) {
		pairs = append(pairs, file, "(key file)")
	}
	s.hider.Store(strings.NewReplacer(pairs...))
}

// hideFiles hides the names of the key files in text, because /status and the page are public.
func (s *signers) hideFiles(text string) string { return s.hider.Load().Replace(text) }
