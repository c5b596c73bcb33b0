package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// arrival describes a stored module.
type arrival struct {
	module.Version       // the version whose zip was stored last, or else the first one
	position       int64 // sequence number of the catalog change that stored that version

	versions int
	zips     int
	bytes    int64 // of the zips
}

// trackedModule is an arrival with the data that keeps its sums right when a version changes.
type trackedModule struct {
	arrival
	zipSizes map[string]int64 // by version; 0 if its zip is not stored
}

// count adds a version to the sums if sign is 1, and subtracts it if sign is -1.
func (a *arrival) count(sign int, zipSize int64) {
	a.versions += sign
	a.bytes += int64(sign) * zipSize
	if zipSize > 0 {
		a.zips += sign
	}
}

func newestFirst(a, b arrival) int { return cmp.Compare(b.position, a.position) }

// arrivals tracks the stored modules for the front page. It reads the catalog's changes only
// when the page is requested, so an idle node does no work. It does not check access rights.
type arrivals struct {
	mu              sync.Mutex                // guards the fields below
	next            int64                     // sequence number of the next catalog change to read
	private, public map[string]*trackedModule // by path
}

// maxCheapBacklog is how many catalog changes a request may process right away. With a larger
// backlog, it must first acquire one of the slots that limit concurrent expensive pages.
const maxCheapBacklog = 500

// current reads the catalog's new changes, and then returns the private and the public modules,
// in any order. After an error, the next call resumes where this one stopped.
func (a *arrivals) current(r *http.Request, c Config) (private, public []arrival, err error) {
	ctx := r.Context()
	if a.backlog(c.Source.Position()) > maxCheapBacklog {
		var done func()
		if ctx, done, err = c.Site.AcquireSlot(r); err != nil {
			return nil, nil, err
		}
		defer done()
	}

	removed := c.Modules.Removed(ctx)
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.catchUp(ctx, c); err != nil {
		return nil, nil, err
	}
	return remainingArrivals(a.private, removed), remainingArrivals(a.public, removed), nil
}

// backlog returns how many catalog changes before position have not been read yet.
func (a *arrivals) backlog(position int64) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return position - a.next
}

// remainingArrivals returns the modules without their removed versions. A module that has no other
// version is left out.
func remainingArrivals(modules map[string]*trackedModule, removed map[module.Version]bool) []arrival {
	removedByPath := map[string][]string{}
	for mv := range removed {
		removedByPath[mv.Path] = append(removedByPath[mv.Path], mv.Version)
	}

	list := make([]arrival, 0, len(modules))
	for path, m := range modules {
		a := m.arrival
		for _, version := range removedByPath[path] {
			if size, ok := m.zipSizes[version]; ok {
				a.count(-1, size)
			}
		}
		if a.versions > 0 {
			list = append(list, a)
		}
	}
	return list
}

// catchUp reads the catalog's new changes. The caller must hold a.mu.
func (a *arrivals) catchUp(ctx context.Context, c Config) error {
	position := c.Source.Position()
	if a.private == nil || position < a.next { // first call, or the catalog was replaced
		a.next = 0
		a.private = map[string]*trackedModule{}
		a.public = map[string]*trackedModule{}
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

// add takes a new or changed version into account. The caller must hold a.mu.
func (a *arrivals) add(change artifact.Change) {
	man := change.Manifest
	modules := a.public
	if man.Record.IsOwn() {
		modules = a.private
	}

	// The manifest's strings may share their memory with its whole row.
	version := strings.Clone(man.Module.Version)
	m := modules[man.Module.Path]
	if m == nil {
		m = &trackedModule{zipSizes: map[string]int64{}}
		m.Version = module.Version{Path: strings.Clone(man.Module.Path), Version: version}
		m.position = change.Seq
		modules[m.Path] = m
	}

	oldSize, isKnown := m.zipSizes[version]
	if isKnown {
		m.count(-1, oldSize)
	}
	m.zipSizes[version] = man.Zip.Size
	m.count(1, man.Zip.Size)
	if oldSize > 0 || man.Zip.IsZero() {
		return
	}

	m.Version.Version, m.position = version, change.Seq
}
