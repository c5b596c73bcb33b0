package own

import (
	"context"
	"io/fs"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

func TestSigns(t *testing.T) {
	simulate(t, func(t *testing.T, s *site) {
		db, stop := s.start(s.node)
		const patience = 3 * time.Second
		try := func(version string, source error, want, signed bool, wait time.Duration) {
			t.Helper()
			m, begin := module.Version{Path: "corp.example.com/p", Version: version}, time.Now()
			got := db.CheckSigning(t.Context(), m, patience, func(ctx context.Context) (artifact.Record, error) {
				if source == context.DeadlineExceeded {
					<-ctx.Done()
				}
				if source != nil {
					return artifact.Record{}, source
				}
				man, err := s.node.Publisher.ProposeManifest(ctx, replicatetest.Private(t, m.Path, m.Version, "module corp.example.com/p\n"))
				return man.Record, err
			}) == nil
			if took := time.Since(begin).Truncate(time.Second); got != want || db.IsSigned(t.Context(), m) != signed || took != wait {
				t.Errorf("CheckSigning(%s) passes: %t after %v, want %t after %v, and signed: %t", version, got, took, want, wait, signed)
			}
		}
		try("v1.0.0", nil, true, true, 0)
		try("v1.1.0", fs.ErrNotExist, true, false, 0)
		try("v1.1.0", context.DeadlineExceeded, true, false, patience)
		try("v1.1.0", artifact.ErrUnavailable, false, false, 0)
		stop()
		try("v1.1.0", nil, false, false, patience)
		try("v1.2.0", nil, false, false, 0)
		s.start(s.node)
		time.Sleep(time.Second)
		try("v1.2.0", nil, true, true, 0)
	})
}
