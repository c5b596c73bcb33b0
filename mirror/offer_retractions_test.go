package mirror

import (
	"math"
	"runtime"
	"strings"
	"testing"
)

func TestRetractionsAreReadOnce(t *testing.T) {
	g := newSerialRuled(t)
	g.lib("v1.0.0")
	g.lib("v1.1.0")
	g.lib("v1.2.0", strings.Repeat("// a long reason\n", 50_000), "retract (", strings.Repeat("v1.1.0\n", 10_000), ")")
	g.apply("rules: [{deny: example.com, versions: v1.2.0}]")
	g.lists(libPath, "v1.0.0")
	least := uint64(math.MaxUint64) // background work allocates during some of the requests
	for range 20 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		g.lists(libPath, "v1.0.0")
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	if least > 500_000 {
		t.Errorf("a list allocates %d bytes, so it reads the go.mod of 900 KB again", least)
	}
}
