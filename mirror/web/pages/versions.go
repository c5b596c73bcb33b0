package pages

import (
	"context"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

const (
	versionsPerPage = 50
	maxVersionLen   = 200 // maximum length of the "from" parameter, in bytes
	copiesTimeout   = 3 * time.Second
)

// versionList is a page of the versions of a module, newest first.
type versionList struct {
	Stored, Total int // counts across all pages; Total can include versions that exist only upstream
	Removed       int // number of removed versions, which count towards Total but not Stored
	From          int // 1-based position of the first version on this page
	Versions      []*stored.Version
	Next          string // first version of the next page; empty on the last page
}

// Known returns the number of versions that are not removed.
func (l versionList) Known() int { return l.Total - l.Removed }

// versionQuery selects one page of the versions of a module.
type versionQuery struct {
	from         string // the first version on the page; empty for the newest
	limit        int    // maximum number of versions on the page
	withUpstream bool   // include versions that the upstream lists but that are not stored
}

// listVersions returns one page of the versions of v's module.
func (s *overviewHandler) listVersions(r *http.Request, v *stored.Version, query versionQuery) (versionList, error) {
	all, err := s.Modules.Versions(r, v.Module.Path, stored.AllStored)
	if err != nil {
		return versionList{}, err
	}
	l := versionList{Stored: s.Modules.Count(r, v.Module.Path, all)}
	l.Removed = len(all) - l.Stored

	if query.withUpstream {
		upstream, err := s.Modules.Listed(r, v.Module.Path)
		if err != nil {
			return l, err
		}
		all = append(all, upstream...)
		slices.Sort(all)
		all = slices.Compact(all)
	}
	l.Total = len(all)
	if len(all) == 0 {
		return l, nil
	}

	page, err := l.selectPage(r.Context(), all, query.from, query.limit)
	if err != nil {
		return l, err
	}

	for _, version := range page {
		other, err := s.Modules.Sibling(r, v, version)
		if err == nil {
			l.Versions = append(l.Versions, other)
		} else if mirror.StatusOf(err) >= http.StatusInternalServerError {
			// Only server errors are fatal. Versions that the user may not see are skipped.
			return l, err
		}
	}
	return l, nil
}

// selectPage returns up to size versions, newest first, starting at the given version. It also sets
// l.From and l.Next. If the start is past the end of the list, it returns just the oldest version.
// A module may have hundreds of thousands of versions, so it avoids a full sort and honours ctx.
func (l *versionList) selectPage(ctx context.Context, all []string, from string, size int) ([]string, error) {
	var page []string // kept sorted, with up to size+1 elements; the extra one becomes l.Next
	oldest := all[0]
	l.From = 1

	for i, v := range all {
		if i%1024 == 0 && ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if stored.Compare(v, oldest) < 0 {
			oldest = v
		}

		switch {
		case from != "" && stored.Compare(v, from) > 0: // v belongs on an earlier page
			l.From++
			continue
		case len(page) > size && stored.Compare(v, page[size]) < 0: // v belongs on a later page
			continue
		}

		at, _ := slices.BinarySearchFunc(page, v, func(a, b string) int { return stored.Compare(b, a) })
		page = slices.Insert(page, at, v)
		page = page[:min(len(page), size+1)]
	}

	if len(page) == 0 {
		l.From--
		return []string{oldest}, nil
	}
	if len(page) > size {
		l.Next = page[size]
		page = page[:size]
	}
	return page, nil
}

// versionsPage is the data for the "versions" template.
type versionsPage struct {
	layout.Frame
	Header  layout.ModuleHeader
	List    versionList
	Entries []versionRow
}

func (s *overviewHandler) serveVersions(w http.ResponseWriter, r *http.Request, v *stored.Version) error {
	from := r.URL.Query().Get("from")
	if len(from) > maxVersionLen {
		return layout.BadRequest("the version is too long")
	}

	ctx, done, err := s.Site.AcquireSlot(r)
	if err != nil {
		return err
	}
	l, err := s.listVersions(r.WithContext(ctx), v, versionQuery{from: from, limit: versionsPerPage, withUpstream: true})
	done()
	if err != nil {
		return err
	}

	s.Modules.AddDates(r, l.Versions...)
	if layout.WantsJSON(r) {
		return layout.SendJSON(w, r, newListJSON(v, l))
	}

	f := s.Site.Frame(r, "Versions of "+v.Module.Path)
	return overviewTemplates.Render(w, r, http.StatusOK, "versions", versionsPage{
		Frame:   f,
		Header:  v.Header(f, "Versions"),
		List:    l,
		Entries: s.versionRows(r.Context(), f, l.Versions),
	})
}

// versionRows returns a table row for each version, including which nodes store it. If that lookup
// fails, the nodes are omitted.
func (s *overviewHandler) versionRows(ctx context.Context, f layout.Frame,
	versions []*stored.Version) (entries []versionRow) {
	var mvs []module.Version
	for _, v := range versions {
		if v.IsStored() {
			mvs = append(mvs, v.Module)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, copiesTimeout)
	defer cancel()
	copies, err := s.Copies(ctx, mvs)

	for _, v := range versions {
		e := versionRow{Frame: f, Version: v}
		if v.IsStored() && err == nil {
			e.Copies, copies = copies[0], copies[1:]
		}
		entries = append(entries, e)
	}
	return entries
}
