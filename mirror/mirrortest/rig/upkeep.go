package rig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
)

// Fill commits count versions through node 0, and returns their zips in the order of the log.
func (c *Cluster) Fill(count int) (refs []artifact.Ref) {
	c.T.Helper()
	for i := range count {
		mv := c.Up.Add(fmt.Sprintf("example.com/m%d@v1.0.0\n-- go.mod --\nmodule example.com/m%d\n-- a.go --\npackage a\n", i, i))
		zip, mod := c.Up.Sums(mv)
		c.Sums.Set(mv, zip, mod)
		c.Nodes[0].Want("/"+mv.Path+"/@v/v1.0.0.zip", 200, "PK")
		refs = append(refs, artifact.RefOf(c.Up.Artifact(mv, artifact.Zip)))
	}
	return refs
}

// Follow runs the syncer in the background. The returned function stops it, as if the process had
// ended.
func (n *Node) Follow() (stop func()) {
	ctx, cancel := context.WithCancel(n.T.Context())
	done := make(chan error, 1)
	syncer := n.Syncer
	go func() { done <- syncer.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			n.T.Error(err)
		}
	}
}

// WantProgress checks a condition on the syncer's progress, after the background work has ended.
func (n *Node) WantProgress(ok func(upkeep.Progress) bool) {
	n.T.Helper()
	synctest.Wait()
	if p := n.Progress(); !ok(p) {
		n.T.Fatalf("%s stays at %+v, with %+v\n%s", Name(n.ID), p, n.Health(), n.Logs)
	}
}

// PullRetry is the longest time until the syncer retries a pull that has failed once, or that a
// client's own repair has overtaken.
const PullRetry = time.Second

const CursorFile = "follow.json"

func (n *Node) Cursor() string {
	b, _ := os.ReadFile(filepath.Join(n.Dir, CursorFile))
	return string(b)
}

// Spoil damages a blob as a disk would, without the traces of a write.
func (n *Node) Spoil(how string, ref artifact.Ref) {
	n.T.Helper()
	synctest.Wait() // a prefetch may still read the zip

	name := filepath.Join(n.Dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
	fi, err := os.Stat(name)
	if err != nil {
		n.T.Fatal(err)
	}
	b, err := os.ReadFile(name)
	if err != nil {
		n.T.Fatal(err)
	}
	switch how {
	case "flip":
		b = bytes.Clone(b)
		b[len(b)/2] ^= 1
		err = errors.Join(os.WriteFile(name, b, 0o600), os.Chtimes(name, time.Time{}, fi.ModTime()))
	case "truncate":
		err = errors.Join(os.Truncate(name, fi.Size()-1), os.Chtimes(name, time.Time{}, fi.ModTime()))
	case "remove":
		err = os.Remove(name)
	}
	if err != nil {
		n.T.Fatal(err)
	}
}

// ScrubAll runs a whole scrub, and checks that each repair was tried.
func (n *Node) ScrubAll() upkeep.ScrubReport {
	n.T.Helper()
	time.Sleep(time.Second) // a scrub is identified by its time
	asked := n.Scrubber().Start(0)
	synctest.Wait()

	st := n.Report()
	if !st.Done.Equal(asked) || st.Health.Untried != 0 {
		n.T.Fatalf("the scrub does not end: %+v\n%s", st, n.Logs)
	}
	return st
}

// Scrubbing runs the syncer and its scrubber.
func (n *Node) Scrubbing() (stop func()) {
	unfollow := n.Follow()
	ctx, cancel := context.WithCancel(n.T.Context())
	done := make(chan error, 1)
	scrubber := n.Scrubber()
	go func() { done <- scrubber.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			n.T.Error(err)
		}
		unfollow()
	}
}

func (n *Node) Blob(ref artifact.Ref) error { return n.Store.Verify(n.T.Context(), ref) }

// Zips returns the first zips of fill.
func (c *Cluster) Zips(count int) (all [][]byte) {
	for i := range count {
		all = append(all, c.Up.Artifact(module.Version{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"}, artifact.Zip))
	}
	return all
}
