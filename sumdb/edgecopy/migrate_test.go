package edgecopy

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/sumdb"
)

const legacyLine = "sum.golang.org 7 9\n"

// newLegacySite has the responses for n legacy records on its disk. It stores none of the versions.
func newLegacySite(t *testing.T, n int) (s *site, versions []module.Version) {
	s = newSite(t, 0)
	for i := range n {
		m := module.Version{Path: fmt.Sprint("example.com/m", i), Version: "v1.0.0"}
		s.log.AddText(m, string(recordOf(m).Text)+legacyLine)
		versions = append(versions, m)
	}
	s.wantLegacy(versions...)
	return s, versions
}

func (s *site) wantLegacy(versions ...module.Version) {
	s.t.Helper()
	for _, m := range versions {
		if got, err := s.lookup(logName, m); err != nil || !bytes.Contains(got, []byte(legacyLine)) {
			s.t.Fatalf("lookup of %s = %q, %v; want the legacy record", m, got, err)
		}
	}
}

// replace makes the centre respond with new records, which have the sums that record returns.
func (s *site) replace(record func(module.Version) artifact.Record, versions ...module.Version) {
	s.names[0].Migrates = true
	responses := map[module.Version][]byte{}
	for _, m := range versions {
		text := fmt.Appendf(record(m).Text, "%s %s/modmirror.source sum.golang.org:7:9\n", m.Path, m.Version)
		id := s.log.AddText(module.Version{Path: m.Path}, string(text))
		responses[m], _ = tlog.FormatRecord(id, text)
	}

	head := s.log.Head(s.log.Size())
	for m, response := range responses {
		s.answers["/sumdb/"+logName+"/lookup/"+m.String()] = slices.Concat(response, head)
	}
}

func TestLegacyRecordCostsNoRequestUnlessTheCentreCanReplaceIt(t *testing.T) {
	t.Parallel()
	s, versions := newLegacySite(t, 1)

	for _, name := range []Name{{Key: s.log.Key()}, {Key: s.log.Key(), Migrates: true, Ended: true}} {
		s.names[0] = name
		s.wantLegacy(versions...)
		s.updateAll(t.Context())
		if got := s.log.Count("lookup"); got != 1 {
			t.Errorf("%+v: the centre got %d lookups, want only the first", name, got)
		}
	}
}

func TestLookupReplacesLegacyRecord(t *testing.T) {
	t.Parallel()
	s, versions := newLegacySite(t, 1)
	s.replace(recordOf, versions...)
	s.cut = true
	s.wantLegacy(versions...)

	s.cut = false
	s.client(s.log, s.log.Head(1)).verify(versions...)

	s.cut = true
	s.restart()
	s.client(s.log, nil).verify(versions...)
}

func TestRunReplacesLegacyRecords(t *testing.T) {
	t.Parallel()
	s, versions := newLegacySite(t, batchRecords+20)
	s.names[0].Migrates = true
	s.updateAll(t.Context()) // the centre has signed no replacement yet
	if got := s.problems(); got != nil {
		t.Errorf("problems while the centre migrates: %q", got)
	}

	s.replace(recordOf, versions...)
	for s.updateAll(t.Context()) {
	}

	s.cut = true
	s.restart()
	s.client(s.log, nil).verify(versions...)
}

func TestReplacementWithOtherSumsIsRefused(t *testing.T) {
	t.Parallel()
	s, versions := newLegacySite(t, 1)
	s.replace(func(m module.Version) artifact.Record {
		return artifact.NewOwnRecord(m, artifact.ModSum(nil), artifact.ModSum(nil))
	}, versions...)

	s.updateAll(t.Context())
	s.wantLegacy(versions...)
	if s.problems() == nil {
		t.Error("the edge reports no problem")
	}
}

// hangingCentre never responds.
type hangingCentre struct{ sumdb.Source }

func (hangingCentre) Get(ctx context.Context, _ string, _ int64) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestOnlyOneLookupWaitsForHangingCentre(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, versions := newLegacySite(t, 3)
		s.names[0].Migrates = true
		s.restart()
		s.config.Centre = hangingCentre{}

		begin := time.Now()
		s.wantLegacy(versions...)
		if got := time.Since(begin); got != refetchWait {
			t.Errorf("three lookups took %v, want %v", got, refetchWait)
		}
	})
}
