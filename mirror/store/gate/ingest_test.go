package gate_test

import (
	"errors"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/store/gate"
)

func TestIngestKeepsOnlyVerifiedZip(t *testing.T) {
	for _, tt := range []struct {
		name  string
		fault func(*fetchtest.Node, module.Version)
		want  error
	}{
		{"valid zip", func(*fetchtest.Node, module.Version) {}, nil},
		{"zip that differs from its record", func(n *fetchtest.Node, mv module.Version) {
			_, mod := n.Upstream.Sums(mv)
			n.Checksums.Set(mv, mod, mod)
		}, artifact.ErrVerification},
		{"truncated download", func(n *fetchtest.Node, mv module.Version) {
			n.Upstream.Truncate(mv, artifact.Zip, 10)
		}, artifact.ErrUnavailable},
		{"checksum database is down", func(n *fetchtest.Node, _ module.Version) {
			n.Checksums.Fail(artifact.ErrUnavailable)
		}, artifact.ErrUnavailable},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := fetchtest.NewNode(t)
			mv := n.Add("example.com/m@v1.0.0")
			zip := artifact.RefOf(n.Upstream.Artifact(mv, artifact.Zip))
			tt.fault(n, mv)

			_, _, err := n.Gate.Ingest(t.Context(), artifact.Manifest{Module: mv}, artifact.Zip, gate.Options{})
			if !errors.Is(err, tt.want) {
				t.Fatalf("Ingest = %v, want %v", err, tt.want)
			}

			stored, published := n.Config.Store.Has(zip), !n.Index.Empty()
			if want := tt.want == nil; stored != want || published != want {
				t.Errorf("stored = %t, published = %t, want both %t", stored, published, want)
			}
		})
	}
}
