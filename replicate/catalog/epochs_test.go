package catalog

import (
	"reflect"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

func TestModuleEpoch(t *testing.T) {
	m := newRetentionMachine(t)
	listing := artifact.Listing{Path: m.mv.Path, Versions: []string{"v1.0.0"}, Listed: time.Unix(1e9, 0).UTC()}

	var during uint64
	m.catalog.BeforeCommit = func() error {
		during = m.catalog.ModuleEpoch(m.mv.Path)
		return nil
	}
	want := func(c Command, rise uint64) {
		t.Helper()
		before := m.catalog.ModuleEpoch(m.mv.Path)
		m.want(nil, c)
		if after := m.catalog.ModuleEpoch(m.mv.Path); during != before+rise || after != during+rise {
			t.Errorf("%T: the epoch is %d before, %d during and %d after the commit", c, before, during, after)
		}
	}

	want(PublishCommand{m.p}, 1)
	want(PublishCommand{m.p}, 0)
	want(ListingCommand{listing}, 1)
	want(m.dropOf(m.mv), 1)
}

func TestPublicVersionsAreReadOnce(t *testing.T) {
	m := newRetentionMachine(t)
	m.want(nil, PublishCommand{m.p})

	first, _ := m.catalog.PublicVersions(t.Context(), m.mv.Path)
	again, err := m.catalog.PublicVersions(t.Context(), m.mv.Path)
	if err != nil || len(again) != 1 || reflect.ValueOf(again).Pointer() != reflect.ValueOf(first).Pointer() {
		t.Errorf("PublicVersions() = %v, %v, want the map of the first call", again, err)
	}
}
