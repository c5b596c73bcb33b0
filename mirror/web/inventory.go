package web

import (
	"net/http"
	"slices"

	"modmirror/mirror/web/stored"
)

// Inventory returns the size and use of each stored module that the client may see.
func (p *Page) Inventory(r *http.Request) (stored.Inventory, error) {
	own, public, err := p.visibleModules(r)
	return p.inventoryOf(r, slices.Concat(own, public)), err
}

// visibleModules returns the private and public modules that the client may see, in any order.
func (p *Page) visibleModules(r *http.Request) (own, public []arrival, err error) {
	own, public, err = p.arrivals.current(r, p.config)

	modules := p.config.Modules
	hidden := func(a arrival) bool { return !modules.Shows(r, a.Version) }
	own = slices.DeleteFunc(own, hidden)

	// Shows reads the catalog, so ask it only about public modules whose path has become private.
	public = slices.DeleteFunc(public, func(a arrival) bool {
		return modules.MayRead(r, a.Path) != nil || p.config.Entries.IsConfigured(a.Path) && hidden(a)
	})
	return own, public, err
}

func (p *Page) inventoryOf(r *http.Request, modules []arrival) stored.Inventory {
	v := stored.Inventory{Modules: make(map[string]stored.Summary, len(modules))}
	var uses map[string]stored.Use
	if p.config.Uses != nil && len(modules) > 0 {
		uses, v.UseIsPartial = p.config.Uses(r.Context())
	}

	for _, a := range modules {
		m := v.Modules[a.Path] // a path can have both public and private versions
		m.Versions += a.versions
		m.Zips += a.zips
		m.Bytes += a.bytes
		m.Use = uses[a.Path]
		v.Modules[a.Path] = m
	}
	return v
}
