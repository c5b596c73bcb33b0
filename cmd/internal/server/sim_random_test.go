//go:build long

package server

import "testing"

// TestSimulation runs whole clusters through faults, and checks the promises throughout and at the
// end.
//
// It runs with -short too, so that the race detector sees a whole cluster under faults in each commit.
func TestSimulation(t *testing.T) { simulateSeeds(t, (*sim).run) }
