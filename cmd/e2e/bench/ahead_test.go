//go:build bench && linux

package bench

import (
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// ahead measures the bytes that an empty mirror prefetches and no client requests, for the usual
// commands on real module graphs.
func (b *bench) ahead(t *testing.T) {
	zones := layout{name: "ahead", nodes: 3, zones: true} // the layout with the most prefetches
	for _, roots := range []string{
		"github.com/hashicorp/raft@v1.7.3", "github.com/gin-gonic/gin@v1.10.0", "github.com/spf13/viper@v1.21.0", zonesRoots,
	} {
		p := b.openProject(t, strings.Split(roots, ",")...)
		o := newOrigin(t, p)
		goMod := map[string]string{"go.mod": p.goMod, "go.sum": p.goSum}

		var wasted harness.Samples
		for _, c := range append(p.commands(),
			getCommand(strings.ReplaceAll(roots, ",", " ")),
			coldCommand{name: "updates", args: "list -e -m -u all", files: goMod},
			coldCommand{name: "required", args: "mod download", files: goMod},
		) {
			wasted = append(wasted, b.measureCold(t, o, c, []layout{zones}, 1)[zones.name][0].wasted(o))
			t.Logf("%s, go %s: %.1f %% wasted", roots, c.args, wasted[len(wasted)-1])
		}
		b.add(harness.Row{What: "wasted prefetches in the worst command for " + roots + ", % of bytes",
			Mirror: harness.Samples{most(wasted)}, Aim: harness.LessThan(10)})
	}
}
