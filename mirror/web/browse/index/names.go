package index

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
)

const (
	maxNameBytes       = 64 << 20
	maxModuleNameBytes = 4 << 20
	maxRefused         = 20          // newest versions that are tried for one that is served
	recheckAfter       = time.Minute // holds end, and advisories arrive, without a new epoch
)

// names are the packages of one zip. They do not change.
type names struct {
	version  module.Version
	zip      artifact.Digest
	packages []pkg
	bytes    int
	cut      bool // a limit has left out some packages
}

var noNames = new(names)

type pkg struct {
	browse.Package
	lowerPath, lowerSynopsis string
	symbols, lowerSymbols    string // such as "\nClient\nClient.Do\n"; both have the same length
}

// UpdateNames starts to read the zips of private modules that have changed. If the reader may see
// one of them, it waits until they are read or ctx ends.
func (x *Index) UpdateNames(ctx context.Context, r Reader) {
	for range 2 { // a job that is already running may have started too early
		x.mu.Lock()
		due := time.Since(x.stateLocked().namesRead) > recheckAfter
		x.mu.Unlock()
		isAwaited := func(m privateModule) bool { return m.pending && x.isShown(r, m.entry) }
		if !slices.ContainsFunc(x.privateModules(), isAwaited) {
			if due {
				ended, cancel := context.WithCancel(ctx)
				cancel()
				_, _ = x.jobs.run(ended, &x.jobs.reader, x.readZips) // the query does not wait
			}
			return
		}
		if started, err := x.jobs.run(ctx, &x.jobs.reader, x.readZips); started || err != nil {
			return
		}
	}
}

func (x *Index) isShown(r Reader, e *entry) bool {
	return r.MayRead(e.path) && x.newestFor(r, e) != nil
}

// privateModule is a copy of the guarded fields of an entry.
type privateModule struct {
	entry   *entry
	names   *names
	changes int
	pending bool // the names may be obsolete
}

// privateModules returns the private modules, sorted by path.
func (x *Index) privateModules() (list []privateModule) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, e := range x.stateLocked().byPathLocked() {
		if e.private.Load() {
			list = append(list, privateModule{e, e.names, e.changes, e.checked != e.changes})
		}
	}
	return list
}

// readZips brings the names of all private modules up to date. A module stays pending if its zip
// has not arrived on this node.
func (x *Index) readZips(ctx context.Context, p *pace) error {
	x.mu.Lock()
	s := x.stateLocked()
	s.namesRead = time.Now()
	x.mu.Unlock()
	for _, m := range x.privateModules() {
		limit := min(maxModuleNameBytes, maxNameBytes-s.nameBytes+m.names.bytes) // only this job writes nameBytes
		fresh, err := x.namesOf(ctx, p, m, limit)
		checked := m.changes
		if err != nil {
			fresh, checked = m.names, -1
		}
		x.mu.Lock()
		s.nameBytes += fresh.bytes - m.names.bytes
		m.entry.names, m.entry.checked = fresh, checked
		x.mu.Unlock()
		if err := p.rest(ctx); err != nil {
			return err
		}
	}
	return nil
}

// namesOf returns the names in the newest version whose zip clients can download.
func (x *Index) namesOf(ctx context.Context, p *pace, m privateModule, limit int) (*names, error) {
	all := slices.DeleteFunc(x.versionsOf(m.entry), func(v *version) bool { return v.gone.Load() || !v.hasZip.Load() })
	for _, v := range all[:min(len(all), maxRefused)] {
		switch man, err := x.catalog.Served(ctx, v.module()); {
		case err != nil:
			return nil, err
		case man.Zip.IsZero(): // refused or dropped
		case man.Zip.Digest == m.names.zip:
			return m.names, nil
		default:
			return x.readZip(ctx, p, man, limit)
		}
	}
	return noNames, nil
}

func (x *Index) readZip(ctx context.Context, p *pace, man artifact.Manifest, limit int) (*names, error) {
	f, err := x.catalog.Open(ctx, man.Zip)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	m, err := browse.NewLibrary(1<<20).Open(man.Module, man.Zip, f, nil) // the pages keep their cache
	if errors.Is(err, browse.ErrDirectory) {                             // another attempt would fail, too
		return &names{version: man.Module, zip: man.Zip.Digest, cut: true}, nil
	} else if err != nil {
		return nil, err
	}
	packages, err := m.Packages("")
	if err != nil {
		return nil, err
	}
	n := &names{version: man.Module, zip: man.Zip.Digest}
	for _, found := range packages {
		var symbols strings.Builder
		if api, err := m.API(found.Dir); err == nil { // otherwise only its path and synopsis are found
			for _, s := range api.Symbols {
				symbols.WriteString("\n" + s.Name)
			}
		}
		all := symbols.String() + "\n"
		size := 160 + 3*len(found.Path) + 2*len(found.Synopsis) + 2*len(all)
		if n.bytes+size > limit {
			if n.cut = true; limit-n.bytes < 1<<10 {
				break
			}
		} else {
			n.bytes += size
			n.packages = append(n.packages, pkg{found, fold(found.Path), fold(found.Synopsis), all, fold(all)})
		}
		if err := p.rest(ctx); err != nil {
			return nil, err
		}
	}
	return n, nil
}
