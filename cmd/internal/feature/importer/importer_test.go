package importer

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/mirror/warm/modlist"
	"modmirror/replicate/cluster"
)

// fake is both a source of 1000 versions and a mirror. The mirror fails with err until a set time.
type fake struct {
	source.Source
	Target
	err    error
	until  time.Time
	listed atomic.Int64
	host   *outlast.Host
}

func (f *fake) Versions(context.Context) iter.Seq2[source.Version, error] {
	return func(yield func(source.Version, error) bool) {
		for range 1000 {
			if !yield(source.Version{Module: module.Version{Path: fmt.Sprint("a.example/m", f.listed.Add(1)), Version: "v1.0.0"}}, nil) {
				return
			}
		}
	}
}

func (f *fake) State(ctx context.Context, mv module.Version) (api.ImportState, error) {
	return api.ImportState{Mod: true, Zip: true}, f.host.Do(ctx, mv.Path, func(context.Context) error {
		if !time.Now().Before(f.until) {
			return nil
		}
		w := httptest.NewRecorder()
		cluster.SendError(w, f.err)
		_, err := client.ReadAnswer(w.Result())
		return err
	})
}

func TestOutages(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		lasts time.Duration
		stops bool
	}{
		"an election":          {artifact.ErrNoQuorum, 30 * time.Second, false},
		"a lost quorum":        {artifact.ErrNoQuorum, time.Hour, true},
		"no checksum database": {artifact.ErrUnavailable, time.Hour, true},
		"a full disk":          {artifact.ErrNoSpace, time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			const jobs = 4
			f := &fake{err: c.err, until: time.Now().Add(c.lasts), host: outlast.Config{Window: retry.DefaultWindow}.Host("", nil)}
			report, err := Run(t.Context(), Config{Source: f, Target: f, Sums: &modlist.List{}, Jobs: jobs, Problem: func(Problem) {}, Progress: func(done int) {
				if ahead := int(f.listed.Load()) - done; !c.stops && ahead > maxSending*maxBatchRequests {
					t.Errorf("%s: %d versions wait in memory", name, ahead)
				}
			}})
			if errors.Is(err, c.err) != c.stops || report.Complete == c.stops || c.stops && report.Versions > 2*maxFailedModules || !c.stops && report.Stored != 1000 {
				t.Errorf("%s: %+v, %v", name, report, err)
			}
			if report.Seconds > 40 {
				t.Errorf("%s: the import waited for %v s, want one window", name, report.Seconds)
			}
		})
	}
}
