// Package property runs property tests with the same cases in each run. RAPID_SEED=7 or
// -rapid.seed=7 takes other cases, and 0 takes random ones.
package property

import (
	"flag"
	"os"
	"testing"

	"pgregory.net/rapid"
)

// init sets the default seed. The flags are parsed later, so -rapid.seed overrides it.
func init() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err)
	}
}

// Check is [rapid.Check] with a fixed seed.
func Check(t *testing.T, holds func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, holds)
}
