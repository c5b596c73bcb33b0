package gate

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store"
)

var hello = module.Version{Path: "example.com/hello", Version: "v1.0.0"}

// world is the catalog, the upstream and the checksum database of one gate.
type world struct {
	record    artifact.Record
	recordErr error  // the result of proving record
	body      []byte // the zip that the source sends
	size      int64  // the size that the source declares

	published []artifact.Publication
	alarms    int
}

func (w *world) Manifest(context.Context, module.Version) (artifact.Manifest, error) {
	return artifact.Manifest{}, fs.ErrNotExist
}

func (w *world) CommitVersion(_ context.Context, p artifact.Publication) (artifact.Manifest, error) {
	w.published = append(w.published, p)
	return p.Manifest, nil
}

func (w *world) Open(module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(_ context.Context, _ artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		return accept(bytes.NewReader(w.body), w.size, "upstream")
	})
}

func (w *world) Record(context.Context, module.Version) (artifact.Record, error) {
	return w.record, w.recordErr
}

func (w *world) Proven(context.Context, artifact.Manifest) error { return w.recordErr }

func (w *world) open(t *testing.T) (*Gate, *store.Store) {
	s, err := store.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	log := slog.New(slog.DiscardHandler)
	g, err := New(Config{
		Catalog: w, Upstream: w, Checksums: w, Prover: w, Store: s, Log: log,
		Checks: make(task.Semaphore, 1), Admissions: 1,
		CheckSpace: func(int64) error { return nil },
		Reserve:    func(artifact.Digest) (func(), error) { return func() {}, nil },
		Stored:     func(artifact.Digest, bool) {},
		Reporter: &Reporter{
			Log:      log,
			Private:  func(string) bool { return false },
			Failures: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "failures"}, []string{"reason"}),
			OnEvent: func(e Event) {
				if e.What == Refused {
					w.alarms++
				}
			},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return g, s
}

// A zip is stored only if it has the sum of a proven record, whether an upstream or a peer sends it.
// A failed check raises one alarm, and an outage raises none.
func TestOnlyVerifiedZipsAreStored(t *testing.T) {
	honest := mirrortest.HonestZip(hello)
	other := mirrortest.Zip(hello, map[string]string{"go.mod": "module example.com/hello\n", "a.go": "package a\n"})
	record := artifact.NewOwnRecord(hello, mirrortest.ZipSum(honest), artifact.ModSum(mirrortest.HonestMod(hello)))
	record.Database = "sum.example.com"
	man, err := artifact.NewManifest(hello, record)
	if err != nil {
		t.Fatal(err)
	}
	half := honest[:len(honest)/2]
	for _, test := range []struct {
		name           string
		declared, sent []byte
		recordErr      error
		want           error
	}{
		{"honest zip", honest, honest, nil, nil},
		{"wrong sum", other, other, nil, artifact.ErrVerification},
		{"truncated zip", half, half, nil, artifact.ErrVerification},
		{"broken transfer", honest, half, nil, artifact.ErrUnavailable},
		{"unproven record", honest, honest, artifact.ErrVerification, artifact.ErrVerification},
		{"record cannot be proven now", honest, honest, artifact.ErrUnavailable, artifact.ErrUnavailable},
	} {
		for _, source := range []string{"upstream", "peer"} {
			t.Run(test.name+" from "+source, func(t *testing.T) {
				ref := artifact.RefOf(test.declared)
				w := &world{record: record, recordErr: test.recordErr, body: test.sent, size: ref.Size}
				g, s := w.open(t)
				var err error
				if source == "upstream" {
					_, _, err = g.Ingest(t.Context(), artifact.Manifest{Module: hello}, artifact.Zip, Options{})
				} else {
					err = g.Admit(t.Context(), man, artifact.Zip, ref, Delivery{Body: bytes.NewReader(test.sent), Source: source})
				}
				if !errors.Is(err, test.want) {
					t.Errorf("error = %v, want %v", err, test.want)
				}
				if stored := s.Durable(artifact.RefOf(test.sent)) == nil; stored != (test.want == nil) {
					t.Errorf("stored = %v after the error %v", stored, err)
				}
				count := map[bool]int{true: 1}
				if want := count[test.want == nil && source == "upstream"]; len(w.published) != want {
					t.Errorf("%d publications, want %d", len(w.published), want)
				}
				if want := count[test.want == artifact.ErrVerification]; w.alarms != want {
					t.Errorf("%d alarms, want %d", w.alarms, want)
				}
			})
		}
	}
}
