package pages

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// moduleOrder is a way to sort the list of all modules. Ties are sorted by path.
type moduleOrder struct {
	Key, Label string // Key is the value of the parameter "sort"
	compare    func(a, b stored.Summary) int
}

var moduleOrders = []moduleOrder{
	{"", "relevance", nil},
	{"name", "name", func(_, _ stored.Summary) int { return 0 }},
	{"versions", "versions", func(a, b stored.Summary) int { return cmp.Compare(b.Versions, a.Versions) }},
	{"size", "size", func(a, b stored.Summary) int { return cmp.Compare(b.Bytes, a.Bytes) }},
	{"downloads", "downloads", func(a, b stored.Summary) int { return cmp.Compare(b.Downloads, a.Downloads) }},
	{"used", "last use", func(a, b stored.Summary) int { return b.LastUsed.Compare(a.LastUsed) }},
}

// moduleList holds what the list of all modules shows in addition to search results.
type moduleList struct {
	stored.Inventory
	Order  moduleOrder
	Orders []moduleOrder
}

func (p *searchHandler) listModules(r *http.Request) (moduleList, error) {
	key := r.URL.Query().Get("sort")
	i := slices.IndexFunc(moduleOrders, func(o moduleOrder) bool { return o.Key == key })
	if i < 0 {
		return moduleList{}, layout.BadRequest("sort: want name, versions, size, downloads or used")
	}

	inventory, err := p.config.Inventory(r)
	return moduleList{Inventory: inventory, Order: moduleOrders[i], Orders: moduleOrders}, err
}

// sortedPaths returns the module paths in the requested order, or nil if the index chooses it.
func (l moduleList) sortedPaths() []string {
	if l.Order.compare == nil {
		return nil
	}
	return slices.SortedFunc(maps.Keys(l.Modules), func(a, b string) int {
		return cmp.Or(l.Order.compare(l.Modules[a], l.Modules[b]), strings.Compare(a, b))
	})
}

// addLicences adds the licences that can be read in time. A reload shows more of them.
func (p *searchHandler) addLicences(ctx context.Context, hits []searchHit) {
	ctx, cancel := context.WithTimeout(ctx, p.config.Wait)
	defer cancel()

	for i, h := range hits {
		hits[i].Licence, _ = p.config.Licence(ctx, module.Version{Path: h.Module, Version: h.Described})
	}
}
