// Package property runs property tests with a fixed seed, so that every run tests the same cases.
// To choose another seed, set RAPID_SEED or pass -rapid.seed. A seed of 0 means random.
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
