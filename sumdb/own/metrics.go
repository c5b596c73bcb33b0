package own

import (
	"context"
	"modmirror/mirror/base/report/metric"
)

// Metrics returns the database's metrics. They are absent if the mirror does not run its own
// checksum database.
func (m *Monitor) Metrics() *metric.Set {
	set := new(metric.Set)
	status := metric.OnScrape(set, func() (*Status, bool) {
		// The error can be ignored, because the catalog reports its own read errors.
		st, _ := m.Status(context.Background())
		return st, st != nil
	})

	status.Gauge("modmirror_own_sumdb_records", "Records in the private checksum database, signed or not.",
		func(st *Status) float64 { return float64(st.Records) })
	status.Gauge("modmirror_own_sumdb_behind", "Catalog changes whose versions wait to be appended.",
		func(st *Status) float64 { return float64(st.Behind) })

	name := []string{"name"}
	status.Gauges("modmirror_own_sumdb_signed_records", "Records in the newest tree head of a database name.",
		name, perName(func(n NameStatus) float64 { return float64(n.Signed) }))
	status.Gauges("modmirror_own_sumdb_has_key", "1 if this node has the signing key of a database name.",
		name, perName(func(n NameStatus) float64 { return metric.Bool(n.HasKey) }))
	status.Gauges("modmirror_own_sumdb_signer_failing", "1 if this node cannot sign with its key for a database name.",
		name, perName(func(n NameStatus) float64 { return metric.Bool(n.Problem != "") }))
	status.Gauges("modmirror_own_sumdb_stalled", "1 if records have waited more than 5s for a tree head of an active database name.",
		name, perName(func(n NameStatus) float64 { return metric.Bool(n.Stalled) }))
	status.Counters("modmirror_own_sumdb_lookups_total", "Lookups by clients that use a database name.",
		name, perName(func(n NameStatus) float64 { return float64(n.Lookups) }))

	status.Gauges("modmirror_own_sumdb_state", "Always 1. The state of a database name is new, active, inherited or retired.",
		[]string{"name", "state"}, func(st *Status, emit metric.Emit) {
			for _, n := range st.Names {
				emit(1, n.Name, n.State)
			}
		})
	return set
}

// perName returns a function that emits one metric series per database, labeled with the database's
// name.
func perName(value func(NameStatus) float64) func(*Status, metric.Emit) {
	return func(st *Status, emit metric.Emit) {
		for _, n := range st.Names {
			emit(value(n), n.Name)
		}
	}
}
