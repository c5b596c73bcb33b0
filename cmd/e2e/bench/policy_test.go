//go:build bench && linux

package bench

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// policy measures one decision.
func (b *bench) policy(t *testing.T) {
	out, err := exec.CommandContext(b.ctx, "go", "test", "-run=^$", "-bench=^BenchmarkDecide$", fmt.Sprint("-count=", b.rounds), "modmirror/mirror/guard/policy").CombinedOutput()
	var took harness.Samples
	for _, m := range regexp.MustCompile(`([\d.]+) ns/op`).FindAllSubmatch(out, -1) {
		ns, _ := strconv.ParseFloat(string(m[1]), 64)
		took = append(took, ns/1e3)
	}
	if err != nil || len(took) == 0 {
		t.Fatalf("%v\n%s", err, out)
	}
	b.add(harness.Row{What: "policy of 100,000 advisories and 3,000 rules, µs a decision", Peer: nil, Mirror: took, Aim: harness.LessThan(5)})
}
