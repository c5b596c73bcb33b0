package shadow

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// fakeCatalog has public versions only. One goroutine uses it.
type fakeCatalog struct {
	stored  []module.Version
	decided map[module.Version]artifact.Ownership
	damage  error // the error of reading the changes in order
	wake    chan struct{}
	reads   int // calls of PublicVersions
}

func (c *fakeCatalog) publish(path, version string) module.Version {
	m := module.Version{Path: path, Version: version}
	c.stored = append(c.stored, m)
	close(c.wake)
	c.wake = make(chan struct{})
	return m
}

func (c *fakeCatalog) PublicVersions(_ context.Context, path string) (map[string]artifact.Ownership, error) {
	c.reads++
	all := map[string]artifact.Ownership{}
	for _, m := range c.stored {
		if m.Path == path {
			all[m.Version] = c.decided[m]
		}
	}
	return all, nil
}

// Modules returns pages of one path.
func (c *fakeCatalog) Modules(_ context.Context, _, after string, _ int) (paths []string, err error) {
	for _, m := range c.stored {
		if m.Path > after {
			paths = append(paths, m.Path)
		}
	}
	slices.Sort(paths)
	return paths[:min(len(paths), 1)], nil
}

func (c *fakeCatalog) Root() (int64, tlog.Hash) { return int64(len(c.stored)), tlog.Hash{} }
func (c *fakeCatalog) Wake() <-chan struct{}    { return c.wake }

func (c *fakeCatalog) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for seq := from; seq < int64(len(c.stored)); seq++ {
			if !yield(artifact.Change{Seq: seq, Manifest: artifact.Manifest{Module: c.stored[seq]}}, c.damage) {
				return
			}
		}
	}
}

func newFinder(t *testing.T) (*Finder, *fakeCatalog) {
	entries, err := private.New(private.Entry{Match: "example.com/acme", Served: true}, private.Entry{Match: "example.com/acme/oss", Public: true})
	if err != nil {
		t.Fatal(err)
	}
	c := &fakeCatalog{decided: map[module.Version]artifact.Ownership{}, wake: make(chan struct{})}
	return NewFinder(c, entries), c
}

func wantRefused(t *testing.T, f *Finder, m module.Version, want bool) {
	t.Helper()
	if err := f.Check(t.Context(), m); errors.Is(err, artifact.ErrPolicy) != want || !want && err != nil {
		t.Errorf("Check(%s) = %v, want refused %v", m, err, want)
	}
}

func wantUndecided(t *testing.T, f *Finder, want int) {
	t.Helper()
	if err := f.Count(t.Context()); err != nil || f.Undecided() != want {
		t.Errorf("%d undecided versions, %v, want %d", f.Undecided(), err, want)
	}
}

func TestDecisions(t *testing.T) {
	f, c := newFinder(t)
	lib, capitals := c.publish("example.com/acme/lib", "v1.0.0"), c.publish("example.com/ACME/lib", "v1.0.0")
	wantRefused(t, f, lib, true) // before the first scan
	wantRefused(t, f, c.publish("example.com/acme/oss", "v1.0.0"), false)
	wantRefused(t, f, c.publish("example.com/other", "v1.0.0"), false)
	wantRefused(t, f, module.Version{Path: lib.Path, Version: "v1.0.1"}, false)
	wantUndecided(t, f, 2)

	c.decided[lib], c.decided[capitals] = artifact.Adopted, artifact.Disowned
	wantRefused(t, f, lib, false)
	wantRefused(t, f, capitals, true)
	wantUndecided(t, f, 0)
}

// While an operator adds the entry node by node, the other nodes still store public versions.
func TestPublishedAfterTheScan(t *testing.T) {
	f, c := newFinder(t)
	wantUndecided(t, f, 0)
	wantRefused(t, f, module.Version{Path: "example.com/acme/lib", Version: "v1.0.0"}, false)
	if c.reads > 0 {
		t.Error("the catalog is read for a private module without public versions")
	}
	wantRefused(t, f, c.publish("example.com/acme/lib", "v1.0.0"), true)
	wantUndecided(t, f, 1)

	c.damage = artifact.ErrDamaged
	wantRefused(t, f, c.publish("example.com/acme/app", "v1.0.0"), true)
}

// The scan for the old entries does not clear a module of a new one.
func TestNewEntry(t *testing.T) {
	f, c := newFinder(t)
	m := c.publish("example.com/other", "v1.0.0")
	wantUndecided(t, f, 0)
	next, err := private.New(private.Entry{Match: m.Path, Served: true})
	if err != nil {
		t.Fatal(err)
	}
	f.private.Replace(next)
	wantRefused(t, f, m, true)
	wantUndecided(t, f, 1)
}
