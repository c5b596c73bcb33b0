package offer_test

import (
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/mirrortest/rig"
)

func TestRetractionsAreReadOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Lib("v1.1.0")
		g.Lib("v1.2.0", strings.Repeat("// a long reason\n", 50_000), "retract (", strings.Repeat("v1.1.0\n", 10_000), ")")
		g.Apply("rules: [{deny: example.com, versions: v1.2.0}]")
		g.Lists(rig.LibPath, "v1.0.0")
		synctest.Wait()

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		g.Lists(rig.LibPath, "v1.0.0")
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; n > 500_000 {
			t.Errorf("a list allocates %d bytes, so it reads the go.mod of 900 KB again", n)
		}
	})
}
