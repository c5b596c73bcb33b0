package own

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
)

func newDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("modmirror_own_sumdb_"+name, help, labels, nil)
}

var (
	recordsDesc = newDesc("records", "Records in the own checksum database, signed or not.")
	behindDesc  = newDesc("behind", "Catalog changes whose versions wait to be appended.")
	signedDesc  = newDesc("signed_records", "Records in the newest head of a name.", "name")
	stateDesc   = newDesc("state", "Always 1. The state of a name is new, active, inherited or retired.", "name", "state")
	keyDesc     = newDesc("has_key", "1 if this node has the signing key of a name.", "name")
	failingDesc = newDesc("signer_failing", "1 if this node cannot sign with its key for a name.", "name")
	stalledDesc = newDesc("stalled", "1 if records have waited more than 5s for a head of an active name.", "name")
	lookupsDesc = newDesc("lookups_total", "Lookups by clients that use a name.", "name")
)

// Describe implements [prometheus.Collector].
func (m *Monitor) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{recordsDesc, behindDesc, signedDesc, stateDesc, keyDesc, failingDesc, stalledDesc, lookupsDesc} {
		out <- d
	}
}

// Collect implements [prometheus.Collector]. A mirror without an own checksum database has none of these series.
func (m *Monitor) Collect(out chan<- prometheus.Metric) {
	st, _ := m.Status(context.Background()) // the catalog reports its own damage
	if st == nil {
		return
	}
	gauge := func(d *prometheus.Desc, value int64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	oneIf := map[bool]int64{true: 1}
	gauge(recordsDesc, st.Records)
	gauge(behindDesc, st.Behind)
	for _, n := range st.Names {
		gauge(signedDesc, n.Signed, n.Name)
		gauge(stateDesc, 1, n.Name, n.State)
		gauge(keyDesc, oneIf[n.HasKey], n.Name)
		gauge(failingDesc, oneIf[n.Problem != ""], n.Name)
		gauge(stalledDesc, oneIf[n.Stalled], n.Name)
		out <- prometheus.MustNewConstMetric(lookupsDesc, prometheus.CounterValue, float64(n.Lookups), n.Name)
	}
}
