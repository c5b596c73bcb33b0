//go:build bench && linux

package bench

import (
	"fmt"
	"iter"
	"path/filepath"
	"slices"

	"modmirror/cmd/e2e/harness"
)

// turnsOf returns the sides in the order of a round. Every second round is reversed, so that a
// machine that gets slower or faster favours no side.
func turnsOf[S any](round int, sides []S) iter.Seq2[int, S] {
	if round%2 == 1 {
		return slices.Backward(sides)
	}
	return slices.All(sides)
}

// inTurns measures each side once in each round, and returns the results by side.
func inTurns[S, R any](rounds int, sides []S, measure func(S) R) [][]R {
	results := make([][]R, len(sides))
	for round := range rounds {
		for i, side := range turnsOf(round, sides) {
			results[i] = append(results[i], measure(side))
		}
	}
	return results
}

func pick[R any](results []R, value func(R) float64) (s harness.Samples) {
	for _, r := range results {
		s = append(s, value(r))
	}
	return s
}

func pickEach[R any](sides [][]R, value func(R) float64) (samples []harness.Samples) {
	for _, results := range sides {
		samples = append(samples, pick(results, value))
	}
	return samples
}

// addBinaries reports the samples of each binary. Those of BENCH_COMPARE are the baseline.
func (b *bench) addBinaries(what string, samples []harness.Samples) {
	row := harness.Row{What: what, Mirror: samples[0]}
	if len(b.binaries) > 1 {
		row.What, row.Peer = fmt.Sprintf("%s (peer: %s)", what, filepath.Base(b.binaries[1])), samples[1]
	}
	b.add(row)
}
