package web

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/stored"
)

// maxPublic is how many recently stored public modules are remembered for the front page.
const maxPublic = 250

// arrival is the highest stored version of a module.
type arrival struct {
	module.Version
	position int64 // sequence number of the catalog change that stored the version
}

func newestFirst(a, b arrival) int { return cmp.Compare(b.position, a.position) }

// arrivals tracks recently stored modules for the front page. It reads the catalog's changes only
// when the page is requested, so an idle node does no work. It does not check access rights.
type arrivals struct {
	mu      sync.Mutex         // guards the fields below
	next    int64              // sequence number of the next catalog change to read
	private map[string]arrival // all private modules, by path
	public  map[string]arrival // the most recently stored public modules, by path
}

// maxCheapBacklog is how many catalog changes a request may process right away. With a larger
// backlog, it must first acquire one of the slots that limit concurrent expensive pages.
const maxCheapBacklog = 500

// current reads the catalog's new changes, and then returns all private modules and the most
// recently stored public ones, newest first. After an error, the next call resumes where this one
// stopped.
func (a *arrivals) current(r *http.Request, c Config) (private, public []arrival, err error) {
	ctx := r.Context()
	if a.backlog(c.Source.Position()) > maxCheapBacklog {
		var done func()
		if ctx, done, err = c.Site.AcquireSlot(r); err != nil {
			return nil, nil, err
		}
		defer done()
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.catchUp(ctx, c); err != nil {
		return nil, nil, err
	}
	return sortedArrivals(a.private), sortedArrivals(a.public), nil
}

// backlog returns how many catalog changes before position have not been read yet.
func (a *arrivals) backlog(position int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return position - a.next
}

func sortedArrivals(m map[string]arrival) []arrival {
	return slices.SortedFunc(maps.Values(m), newestFirst)
}

// catchUp reads the catalog's new changes. The caller must hold a.mu.
func (a *arrivals) catchUp(ctx context.Context, c Config) error {
	position := c.Source.Position()
	if a.private == nil || position < a.next { // first call, or the catalog was replaced
		a.next = 0
		a.private = map[string]arrival{}
		a.public = map[string]arrival{}
	}

	for change, err := range c.Source.Changes(ctx, a.next) {
		if errors.Is(err, artifact.ErrDamaged) {
			continue // skip the damaged entry; the health page reports the damage
		}
		if err != nil {
			return err
		}

		a.add(change)
		a.next = change.Seq + 1
	}

	a.next = max(a.next, position)
	return nil
}

// add records the version that a change has stored, if it is its module's highest so far. The
// caller must hold a.mu.
func (a *arrivals) add(change artifact.Change) {
	man := change.Manifest
	modules := a.public
	if man.Record.IsOwn() {
		modules = a.private
	}

	old, known := modules[man.Module.Path]
	isNewerZip := !man.Zip.IsZero() && stored.Compare(man.Module.Version, old.Version.Version) > 0
	// A public module is listed only once it has a zip, but a private one is listed right away.
	isNewPrivate := !known && man.Record.IsOwn()
	if isNewerZip || isNewPrivate {
		modules[man.Module.Path] = arrival{Version: man.Module, position: change.Seq}
	}

	// Trimming the map requires a sort, so let it grow to twice its limit first.
	if len(a.public) > 2*maxPublic {
		for _, old := range sortedArrivals(a.public)[maxPublic:] {
			delete(a.public, old.Path)
		}
	}
}
