//go:build bench && linux

package bench

import (
	"slices"

	"modmirror/cmd/e2e/harness"
)

func most(s harness.Samples) float64 { return slices.Max(s) }

func ratioAtLeast(x float64) harness.Aim {
	return harness.Aim{Text: "≥ " + harness.Number(x) + " ×", Met: func(_, ratio float64) bool { return ratio >= x }}
}

func ratioAtMost(x float64) harness.Aim {
	return harness.Aim{Text: "≤ " + harness.Number(x) + " ×", Met: func(_, ratio float64) bool { return ratio <= x }}
}
