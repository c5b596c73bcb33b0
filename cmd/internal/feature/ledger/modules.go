package ledger

import (
	"cmp"
	"context"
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
)

// Inventory lists the stored modules.
type Inventory struct {
	Ledger *Queries
	// Stored is [catalog.Reader.ManifestsAfter].
	Stored   func(ctx context.Context, after module.Version) iter.Seq2[artifact.Manifest, error]
	Licences Licences
}

// Licences is implemented by [guard.Licences].
type Licences interface {
	Known(context.Context, module.Version) (licence.Expression, error)
	Of(context.Context, module.Version) (licence.Expression, error)
}

// licenceBudget is the time that one page may spend on reading zips.
const licenceBudget = 2 * time.Second

// List returns a page of the stored modules that the caller may see. It reads the catalog and the
// ledgers of all nodes, so a web page must not call it for each view.
func (v Inventory) List(r api.Request, q api.ModuleQuery) (api.ModuleList, error) {
	list := api.ModuleList{Modules: []api.StoredModule{}}
	selector, err := ledger.Query{Match: strings.TrimSpace(q.Match)}.Selector()
	if err != nil {
		return list, artifact.BadRequest("%v", err)
	}
	perVersion, err := strconv.ParseBool(cmp.Or(q.Versions, "0"))
	if err != nil {
		return list, artifact.BadRequest("versions: want 1 or 0")
	}
	allLicences, err := strconv.ParseBool(cmp.Or(q.Licences, "0"))
	if err != nil {
		return list, artifact.BadRequest("licenses: want 1 or 0")
	}
	limit, err := strconv.Atoi(cmp.Or(q.Limit, strconv.Itoa(api.MaxModuleRows)))
	if err != nil || limit < 1 || limit > api.MaxModuleRows {
		return list, artifact.BadRequest("limit: want a number from 1 to %d", api.MaxModuleRows)
	}

	ctx := r.Context()
	release, err := v.Ledger.takeQuerySlot(ctx)
	if err != nil {
		return list, err
	}
	defer release()

	lastUsed, warnings := v.Ledger.LastUses(ctx)
	list.Warnings = warnings

	// After the budget, the page either ends or has only the licences that are known already.
	budget, cancel := context.WithTimeout(ctx, licenceBudget)
	defer cancel()
	readCtx := budget
	if allLicences {
		readCtx = ctx
	}

	// The cursor is the last version that was listed, so it never names a hidden module.
	var last module.Version
	last.Path, last.Version, _ = strings.Cut(q.After, "@")
	for man, err := range v.Stored(ctx, last) {
		if err != nil {
			return list, err
		}
		if !selector.Contains(man.Module) || !v.shows(ctx, r.Caller, man) {
			continue
		}

		startsRow := perVersion || len(list.Modules) == 0 || man.Module.Path != last.Path
		isLate := allLicences && budget.Err() != nil && len(list.Modules) > 0
		if startsRow && (len(list.Modules) == limit || isLate) {
			list.Next = last.String()
			break
		}
		if startsRow {
			list.Modules = append(list.Modules, api.StoredModule{Module: man.Module.Path})
		}

		row := &list.Modules[len(list.Modules)-1]
		addVersion(row, man, lastUsed[man.Module])
		v.addLicence(ctx, readCtx, row, man)
		last = man.Module
	}
	return list, ctx.Err()
}

func addVersion(row *api.StoredModule, man artifact.Manifest, used time.Time) {
	row.Versions++
	row.Bytes += man.Zip.Size
	row.Private = row.Private || man.Record.IsOwn()

	if !man.Zip.IsZero() {
		row.Zips++
	}
	if semver.Compare(man.Module.Version, row.Version) > 0 {
		row.Version = man.Module.Version
	}
	if used.After(row.LastUsed) {
		row.LastUsed = used
	}
}

// addLicence adds the licence of a public version. It reads the zip unless readCtx is done.
func (v Inventory) addLicence(ctx, readCtx context.Context, row *api.StoredModule, man artifact.Manifest) {
	if v.Ledger.config.Private(man.Module.Path) {
		return
	}

	// After an error, the version counts as unread.
	var found licence.Expression
	if !man.Zip.IsZero() && readCtx.Err() == nil {
		found, _ = v.Licences.Of(readCtx, man.Module)
	}
	if found == "" {
		found, _ = v.Licences.Known(ctx, man.Module)
	}

	switch {
	case found == "" && !man.Zip.IsZero():
		row.Unread++
	case found != "" && !slices.Contains(row.Licences, string(found)):
		row.Licences = append(row.Licences, string(found))
	}
}

// shows reports whether a client may learn that a version is stored. Admins see all versions, since
// they could grant themselves any permission.
func (v Inventory) shows(ctx context.Context, client *auth.Reader, man artifact.Manifest) bool {
	return client.Admin || v.Ledger.Mirror.Guard().Lists(ctx, guard.ClientWith(client.MayRead), man)
}
