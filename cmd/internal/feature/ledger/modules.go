package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/licence"
	"modmirror/replicate/catalog"
)

// Inventory lists the stored modules.
type Inventory struct {
	Ledger *Queries
	// Stored is [catalog.Reader.Select].
	Stored   func(context.Context, catalog.Selection) iter.Seq2[catalog.Selected, error]
	Licences Licences
}

// Licences is implemented by [guard.Licences].
type Licences interface {
	Known(context.Context, module.Version) (licence.Expression, error)
	Of(context.Context, module.Version) (licence.Expression, error)
}

// licenceBudget is the time that one page may spend on reading zips.
const licenceBudget = 2 * time.Second

// listQuery is a parsed [api.ModuleQuery].
type listQuery struct {
	catalog.Selection
	perVersion, allLicences bool
	limit                   int
}

func parseListQuery(text api.ModuleQuery, now time.Time) (q listQuery, _ error) {
	selector, err := ledger.Query{Match: strings.TrimSpace(text.Match)}.Selector()
	if err != nil {
		return q, artifact.BadRequest("%v", err)
	}
	if q.perVersion, err = strconv.ParseBool(cmp.Or(text.Versions, "0")); err != nil {
		return q, artifact.BadRequest("versions: want 1 or 0")
	}
	if q.allLicences, err = strconv.ParseBool(cmp.Or(text.Licences, "0")); err != nil {
		return q, artifact.BadRequest("licenses: want 1 or 0")
	}
	q.limit, err = strconv.Atoi(cmp.Or(text.Limit, strconv.Itoa(api.MaxModuleRows)))
	if err != nil || q.limit < 1 || q.limit > api.MaxModuleRows {
		return q, artifact.BadRequest("limit: want a number from 1 to %d", api.MaxModuleRows)
	}
	if q.Since, err = text.SinceTime(now); err != nil {
		return q, artifact.BadRequest("%v", err)
	}

	q.After.Path, q.After.Version, _ = strings.Cut(text.After, "@")
	q.Wanted, q.Now = selector.Contains, now
	return q, nil
}

// List returns a page of the stored modules that the caller may see. It reads the catalog and the
// ledgers of all nodes, so a web page must not call it for each view.
func (v Inventory) List(r api.Request, query api.ModuleQuery) (api.ModuleList, error) {
	q, err := parseListQuery(query, v.Ledger.config.Members.Now())
	if err != nil {
		return api.ModuleList{}, err
	}

	ctx := r.Context()
	release, err := v.Ledger.takeQuerySlot(ctx)
	if err != nil {
		return api.ModuleList{}, err
	}
	defer release()

	page, err := v.readPage(ctx, r.Caller, q)
	if errors.Is(err, artifact.ErrDamaged) && !r.Caller.Admin { // the details may name a private module
		err = fmt.Errorf("the catalog of this node is damaged; ask an admin to run this query, which shows where: %w",
			artifact.ErrDamaged)
	}
	if err != nil {
		return api.ModuleList{}, err
	}
	v.addLastUses(ctx, &page)
	return page.ModuleList, ctx.Err()
}

// listPage is a page that is being filled.
type listPage struct {
	api.ModuleList
	versions [][]string // those that each row sums up
}

// readPage returns all of a page that the catalog knows.
func (v Inventory) readPage(ctx context.Context, caller *auth.Reader, q listQuery) (page listPage, _ error) {
	// After the budget, the page either ends or has only the licences that are known already.
	budget, cancel := context.WithTimeout(ctx, licenceBudget)
	defer cancel()
	readCtx := budget
	if q.allLicences {
		readCtx = ctx
	}

	page.Modules, page.Since = []api.StoredModule{}, q.Since
	var last module.Version
	for stored, err := range v.Stored(ctx, q.Selection) {
		if err != nil {
			return page, err
		}
		if !v.shows(ctx, caller, stored.Manifest) {
			continue
		}

		mv := stored.Module
		startsRow := q.perVersion || mv.Path != last.Path
		isLate := q.allLicences && budget.Err() != nil && len(page.Modules) > 0
		if startsRow && (len(page.Modules) == q.limit || isLate) {
			page.Next = last.String() // a listed version, so the cursor never names a hidden module
			break
		}
		if startsRow {
			page.Modules = append(page.Modules, api.StoredModule{Module: mv.Path, FirstStored: stored.FirstStored})
			page.versions = append(page.versions, nil)
		}

		i := len(page.Modules) - 1
		page.versions[i] = append(page.versions[i], mv.Version)
		addVersion(&page.Modules[i], stored)
		v.addLicence(ctx, readCtx, &page.Modules[i], stored.Manifest)
		last = mv
	}
	return page, nil
}

// addLastUses queries the ledgers only for the modules of the page, so that a long list does not read
// all their rows for each page.
func (v Inventory) addLastUses(ctx context.Context, page *listPage) {
	var paths pathRange
	for _, row := range page.Modules {
		paths = pathRange{First: min(cmp.Or(paths.First, row.Module), row.Module), Last: max(paths.Last, row.Module)}
	}

	var uses ledger.LastUses
	uses, page.Warnings = v.Ledger.lastUses(ctx, paths)
	for i, versions := range page.versions {
		row := &page.Modules[i]
		for _, version := range versions {
			if used := uses[module.Version{Path: row.Module, Version: version}]; used.After(row.LastUsed) {
				row.LastUsed = used
			}
		}
	}
}

func addVersion(row *api.StoredModule, man catalog.Selected) {
	row.Versions++
	row.Bytes += man.Zip.Size
	row.Private = row.Private || man.Record.IsOwn()

	if !man.Zip.IsZero() {
		row.Zips++
	}
	if semver.Compare(man.Module.Version, row.Version) > 0 {
		row.Version = man.Module.Version
	}
	if man.FirstStored.Before(row.FirstStored) {
		row.FirstStored = man.FirstStored
	}
}

// addLicence adds the licence of a public version. It reads the zip unless readCtx is done.
func (v Inventory) addLicence(ctx, readCtx context.Context, row *api.StoredModule, man artifact.Manifest) {
	// After an error, the version counts as unread.
	found, _ := v.Licences.Known(ctx, man.Module)
	if found == "" && man.Zip.IsZero() {
		return
	}
	if v.Ledger.config.Private(man.Module.Path) {
		return
	}
	if !man.Zip.IsZero() && readCtx.Err() == nil {
		current, _ := v.Licences.Of(readCtx, man.Module)
		found = cmp.Or(current, found)
	}

	switch {
	case found == "":
		row.Unread++
	case !slices.Contains(row.Licences, string(found)):
		row.Licences = append(row.Licences, string(found))
	}
}

// shows reports whether a client may learn that a version is stored. Admins see all versions, since
// they could grant themselves any permission.
func (v Inventory) shows(ctx context.Context, client *auth.Reader, man artifact.Manifest) bool {
	return client.Admin || v.Ledger.Mirror.Guard().Lists(ctx, guard.ClientWith(client.MayRead), man)
}
