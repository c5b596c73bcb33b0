package server

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
)

// patternLabel is the label that holds the pattern of a private entry, in every metric that has one.
const patternLabel = "match"

// metricsHandler returns the handler of /metrics. That route needs no token, because most scrapers
// have none. So if the mirror requires a login, only a request with a token gets private patterns.
func (n *Node) metricsHandler(requiresLogin func() bool) http.Handler {
	complete := promhttp.HandlerFor(n.metrics, promhttp.HandlerOpts{})
	anonymous := promhttp.HandlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := n.metrics.Gather()
		return numberPatterns(families, n.privateModules.Served()), err
	}), promhttp.HandlerOpts{})

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requiresLogin() && n.modules.Guard.LoggedIn(r, "") != nil {
			anonymous.ServeHTTP(w, r)
			return
		}
		complete.ServeHTTP(w, r)
	})
}

// numberPatterns replaces each pattern by its position among the served ones, as in "entry 2". It
// sorts them first, so that all nodes agree. It omits the series of an entry that a reload removed.
func numberPatterns(families []*dto.MetricFamily, served []string) []*dto.MetricFamily {
	slices.Sort(served)

	for _, family := range families {
		var kept []*dto.Metric
		for _, m := range family.Metric {
			i := slices.IndexFunc(m.Label, func(l *dto.LabelPair) bool {
				return l.GetName() == patternLabel && l.GetValue() != ""
			})
			if i < 0 {
				kept = append(kept, m)
				continue
			}

			if position := slices.Index(served, m.Label[i].GetValue()); position >= 0 {
				m.Label = slices.Clone(m.Label) // the collector shares its labels with every scrape
				m.Label[i] = &dto.LabelPair{Name: new(patternLabel), Value: new(fmt.Sprint("entry ", position+1))}
				kept = append(kept, m)
			}
		}
		family.Metric = kept
	}
	return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return len(f.Metric) == 0 })
}
