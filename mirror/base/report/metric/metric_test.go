package metric

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

func expect(t *testing.T, registry *prometheus.Registry, page string) {
	t.Helper()
	if err := testutil.GatherAndCompare(registry, strings.NewReader(page)); err != nil {
		t.Error(err)
	}
}

func TestSet(t *testing.T) {
	set := Set{Labels: prometheus.Labels{"db": "x"}}
	set.CounterVec("a", "A.", "how").WithLabelValues("ok").Inc()
	set.CounterFunc("b", "B.", func() float64 { return 2 })
	set.GaugeFunc("c", "C.", func() float64 { return Timestamp(time.UnixMilli(1500)) })
	set.Histogram("d", "D.", []float64{5}).Observe(3)

	registry := prometheus.NewPedanticRegistry()
	set.MustRegister(registry)
	expect(t, registry, `
# HELP a A.
# TYPE a counter
a{db="x",how="ok"} 1
# HELP b B.
# TYPE b counter
b{db="x"} 2
# HELP c C.
# TYPE c gauge
c{db="x"} 1.5
# HELP d D.
# TYPE d histogram
d_bucket{db="x",le="5"} 1
d_bucket{db="x",le="+Inf"} 1
d_sum{db="x"} 3
d_count{db="x"} 1
`)

	set.Unregister()
	expect(t, registry, "")
}

func TestStateIsReadOncePerScrape(t *testing.T) {
	var set Set
	reads := 0.0
	state := OnScrape(&set, func() (float64, bool) {
		reads++
		return reads, reads == 1
	})
	state.Counter("a", "A.", func(n float64) float64 { return n })
	state.Flag("b", "B.", func(n float64) bool { return n == 1 })
	state.Gauges("c", "C.", []string{"zone"}, func(n float64, emit Emit) { emit(n, "z") })
	state.Gauges("absent", "Absent.", nil, func(float64, Emit) {})

	registry := prometheus.NewPedanticRegistry()
	set.MustRegister(registry)
	expect(t, registry, `
# HELP a A.
# TYPE a counter
a 1
# HELP b B.
# TYPE b gauge
b 1
# HELP c C.
# TYPE c gauge
c{zone="z"} 1
`)

	expect(t, registry, "") // the second state is unknown
}

func TestEqualSets(t *testing.T) {
	var first, second Set
	first.Gauge("a", "A.").Set(1)
	second.Gauge("a", "A.").Set(2)
	if second.Register(nil) != nil || Share(nil, &second) != &second {
		t.Error("a set does not work without a registry")
	}

	registry := prometheus.NewRegistry()
	if Share(registry, &first) != &first || Share(registry, &second) != &first {
		t.Error("Share does not return the first set")
	}
	if second.Register(registry) == nil {
		t.Error("one name was registered twice")
	}

	second.Unregister()
	expect(t, registry, "# HELP a A.\n# TYPE a gauge\na 1\n")
}
