package upkeep

import (
	"context"
	"iter"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

const trashKeep = 7 * 24 * time.Hour

// site is a Collector with its dependencies.
type site struct {
	*Collector
	t       *testing.T
	store   *store.Store
	catalog *catalog
	reg     *prometheus.Registry
	lived   time.Duration // added to the collector's clock
	waits   artifact.Digest
	low     bool
}

// catalog has the versions that a test has published. A test can make it fail.
type catalog struct {
	manifests    []artifact.Manifest
	read, settle error
}

func (c *catalog) Next(context.Context) (int64, error) { return int64(len(c.manifests)), nil }
func (c *catalog) Settle(context.Context) error        { return c.settle }

func (c *catalog) Manifests(context.Context) iter.Seq2[artifact.Manifest, error] {
	return func(yield func(artifact.Manifest, error) bool) {
		if c.read != nil {
			yield(artifact.Manifest{}, c.read)
			return
		}
		for _, man := range c.manifests {
			if !yield(man, nil) {
				return
			}
		}
	}
}

func (c *catalog) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for seq := from; seq < int64(len(c.manifests)); seq++ {
			if !yield(artifact.Change{Seq: seq, Manifest: c.manifests[seq]}, nil) {
				return
			}
		}
	}
}

// publish makes the catalog reference blobs.
func (c *catalog) publish(refs ...artifact.Ref) {
	for _, ref := range refs {
		c.manifests = append(c.manifests, artifact.Manifest{Zip: ref})
	}
}

func newSite(t *testing.T) *site {
	s := &site{t: t, catalog: new(catalog)}
	s.open(t.TempDir())
	return s
}

// open starts a process on a data directory.
func (s *site) open(dir string) {
	s.t.Helper()
	var err error
	if s.store, err = store.Open(dir); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { s.store.Close() })
	s.reg = prometheus.NewRegistry()
	s.Collector, err = NewCollector(CollectorConfig{
		Store:     s.store,
		Names:     s.catalog,
		IsPending: func(d artifact.Digest) bool { return d == s.waits },
		TrashKeep: trashKeep,
		DiskLow:   func() bool { return s.low },
		Clock:     func() time.Time { return time.Now().Add(s.lived) },
		Log:       slog.New(slog.DiscardHandler),
		Metrics:   s.reg,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.pause = 0
}

// reopen simulates a restart on the same data directory, after an unknown downtime.
func (s *site) reopen() {
	s.t.Helper()
	s.store.Close()
	s.open(s.store.Dir())
}

// add stores a blob.
func (s *site) add(data string) artifact.Ref {
	s.t.Helper()
	d, err := s.store.Create(1 << 10)
	if err != nil {
		s.t.Fatal(err)
	}
	if _, err := d.Write([]byte(data)); err != nil {
		s.t.Fatal(err)
	}
	ref, err := d.Commit()
	if err != nil {
		s.t.Fatal(err)
	}
	return ref
}

// collect advances the clock, and runs a pass.
func (s *site) collect(after time.Duration) Garbage {
	s.t.Helper()
	s.lived += after
	g, err := s.Collect(s.t.Context(), false)
	if err != nil {
		s.t.Fatal(err)
	}
	return g
}

// due stores a blob that is old enough for the next pass to collect.
func (s *site) due(data string) artifact.Ref {
	s.t.Helper()
	ref := s.add(data)
	s.collect(0)
	s.lived += Leftover
	return ref
}

// isCollected runs a pass, and checks that it collects ref if and only if want is true.
func (s *site) isCollected(what string, ref artifact.Ref, want bool) {
	s.t.Helper()
	_, err := s.Collect(s.t.Context(), false)
	if got := s.store.Trash.Size(ref.Digest) > 0; got != want {
		s.t.Errorf("%s: collected %v, want %v; %v", what, got, want, err)
	}
}

// isWhole fails the test unless a blob is in its place, with its bytes.
func (s *site) isWhole(refs ...artifact.Ref) {
	s.t.Helper()
	for _, ref := range refs {
		if err := s.store.Verify(s.t.Context(), ref); err != nil {
			s.t.Error(err)
		}
	}
}

// metric returns the sum of a metric over its labels.
func (s *site) metric(name string) (sum float64) {
	s.t.Helper()
	families, err := s.reg.Gather()
	if err != nil {
		s.t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "modmirror_mirror_garbage_"+name {
			for _, m := range f.GetMetric() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}
