package ledger

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard/licence"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
)

func threeVersions(_ context.Context, s catalog.Selection) iter.Seq2[catalog.Selected, error] {
	ref := func(size int64) artifact.Ref { return artifact.Ref{Digest: artifact.Digest{1}, Size: size} }
	all := []artifact.Manifest{
		{Module: module.Version{Path: "example.com/a", Version: "v1.10.0"}, Mod: ref(1)},
		{Module: module.Version{Path: "example.com/a", Version: "v1.9.0"}, Mod: ref(2), Zip: ref(100)},
		{Module: public, Zip: ref(50)},
	}
	return func(yield func(catalog.Selected, error) bool) {
		for _, man := range all {
			isSelected := man.Module.String() > s.After.String() && s.Wanted(man.Module)
			if isSelected && !yield(catalog.Selected{Manifest: man, FirstStored: s.Since}, nil) {
				return
			}
		}
	}
}

func listAsAdmin(s *Queries, q api.ModuleQuery) (api.ModuleList, error) {
	r := api.Request{Request: request("", ""), Caller: &auth.Reader{Admin: true}}
	return Inventory{Ledger: s, Stored: threeVersions, Licences: slowLicences{}}.List(r, q)
}

func TestListSumsVersionsAndPages(t *testing.T) {
	s, _ := open(t)
	for query, want := range map[api.ModuleQuery]string{
		{}:                               "v1.10.0 2 1 100, v1.0.0 1 1 50, |",
		{Limit: "1"}:                     "v1.10.0 2 1 100, |v1.0.0 1 1 50, |",
		{Limit: "1", Versions: "1"}:      "v1.10.0 1 0 0, |v1.9.0 1 1 100, |v1.0.0 1 1 50, |",
		{Match: "Example.com/A@<v1.9.5"}: "v1.9.0 1 1 100, |",
		{Match: "example.org"}:           "|",
	} {
		got := ""
		for q, more := query, true; more; more = q.After != "" {
			page, err := listAsAdmin(s, q)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range page.Modules {
				got += fmt.Sprintf("%s %d %d %d, ", m.Version, m.Versions, m.Zips, m.Bytes)
			}
			got += "|"
			q.After = page.Next
		}

		if got != want {
			t.Errorf("pages of %+v = %q, want %q", query, got, want)
		}
	}

	for _, q := range []api.ModuleQuery{{Limit: "0"}, {Limit: "20001"}, {Versions: "x"}, {Match: "a@b@c"}, {Since: "x"}, {Since: "2200-01-01"}} {
		if _, err := listAsAdmin(s, q); !errors.Is(err, artifact.ErrBadRequest) {
			t.Errorf("List(%+v) = %v, want a bad request", q, err)
		}
	}
}

func TestListNamesADamagedRowOnlyToAnAdmin(t *testing.T) {
	s, _ := open(t)
	damaged := func(context.Context, catalog.Selection) iter.Seq2[catalog.Selected, error] {
		return func(yield func(catalog.Selected, error) bool) {
			yield(catalog.Selected{}, fmt.Errorf("catalog row %q: %w", secret, artifact.ErrDamaged))
		}
	}

	for _, isAdmin := range []bool{false, true} {
		r := api.Request{Request: request("", ""), Caller: &auth.Reader{Admin: isAdmin}}
		_, err := Inventory{Ledger: s, Stored: damaged}.List(r, api.ModuleQuery{})
		if !errors.Is(err, artifact.ErrDamaged) || strings.Contains(err.Error(), secret.Path) != isAdmin {
			t.Errorf("admin %v: got %v, want damage whose row only an admin learns", isAdmin, err)
		}
	}
}

func TestListSinceConfirmsThePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		want := time.Now().Add(-7 * 24 * time.Hour)

		list, err := listAsAdmin(s, api.ModuleQuery{Since: "7d"})
		if err != nil || !list.Since.Equal(want) || !list.Modules[0].FirstStored.Equal(want) {
			t.Errorf("got %+v, %v, want %v for the list and its rows", list, err, want)
		}
	})
}

func TestListHasLastDownloadAndNamesUnreachableNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t, peer.Member{ID: "2", Name: "b"})
		want := time.Now().Add(-time.Hour)
		s.ledger.Record("token new", public, notRefused, want)
		s.ledger.Record("token old", public, notRefused, want.Add(-time.Hour))
		s.ledger.Record("token refused", public, "deny", time.Now())

		list, err := listAsAdmin(s, api.ModuleQuery{})
		if err != nil {
			t.Fatal(err)
		}

		if !list.Modules[0].LastUsed.IsZero() || !list.Modules[1].LastUsed.Equal(want) {
			t.Errorf("got %+v, want no use of the first module, and %v for the second", list.Modules, want)
		}
		if len(list.Warnings) != 1 || !strings.HasPrefix(list.Warnings[0], "node b: ") {
			t.Errorf("got the warnings %q, want one about node b", list.Warnings)
		}
		if strings.Contains(fmt.Sprint(list.Warnings), PeerLedger.Path) {
			t.Errorf("got the warnings %q, want no internal path in them", list.Warnings)
		}
	})
}

// BenchmarkListModules lists 100,000 used versions of 10,000 modules, without reading a catalog.
func BenchmarkListModules(b *testing.B) {
	s, _ := open(b)
	all := make([]artifact.Manifest, 100_000)
	for i := range all {
		all[i].Module = module.Version{Path: fmt.Sprint("example.com/m", i/10), Version: fmt.Sprint("v1.0.", i%10)}
		s.ledger.Record("token ci", all[i].Module, notRefused, time.Now())
	}
	stored := func(context.Context, catalog.Selection) iter.Seq2[catalog.Selected, error] {
		return func(yield func(catalog.Selected, error) bool) {
			for _, man := range all {
				if !yield(catalog.Selected{Manifest: man}, nil) {
					return
				}
			}
		}
	}

	r := api.Request{Request: request("", ""), Caller: &auth.Reader{Admin: true}}
	for b.Loop() {
		if _, err := (Inventory{Ledger: s, Stored: stored, Licences: slowLicences{}}).List(r, api.ModuleQuery{}); err != nil {
			b.Fatal(err)
		}
	}
}

// slowLicences takes the given time to read a zip.
type slowLicences struct{ delay time.Duration }

func (slowLicences) Known(context.Context, module.Version) (licence.Expression, error) {
	return "", nil
}

func (l slowLicences) Of(context.Context, module.Version) (licence.Expression, error) {
	time.Sleep(l.delay)
	return "MIT", nil
}

func TestListLimitsTheTimeForLicences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		inventory := Inventory{Ledger: s, Stored: threeVersions, Licences: slowLicences{2 * licenceBudget}}
		r := api.Request{Request: request("", ""), Caller: &auth.Reader{Admin: true}}

		for all, want := range map[string]string{"0": "[MIT] 0, [] 1, ", "1": "[MIT] 0, example.com/a@v1.9.0"} {
			page, err := inventory.List(r, api.ModuleQuery{Licences: all})
			got := ""
			for _, m := range page.Modules {
				got += fmt.Sprintf("%v %d, ", m.Licences, m.Unread)
			}

			if got+page.Next != want || err != nil {
				t.Errorf("licenses=%s: got %q, %v, want %q", all, got+page.Next, err, want)
			}
		}
	})
}
