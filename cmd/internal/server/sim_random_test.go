//go:build long

package server

import "testing"

// TestSimulation runs whole clusters through faults, and checks the promises throughout and at the
// end.
func TestSimulation(t *testing.T) { simulateSeeds(t, (*sim).run) }
