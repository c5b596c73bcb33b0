package config

import (
	"testing"

	"github.com/spf13/pflag"
)

func TestLimits(t *testing.T) {
	var l Limits
	l.flags(pflag.NewFlagSet("limits", pflag.ContinueOnError))
	if err := l.validate(); err != nil {
		t.Errorf("the defaults: %v", err)
	}
}

// The size of the list caches is as docs/reference.md says, for every --cache-memory.
func TestListMemory(t *testing.T) {
	for mib, want := range map[int]int64{1: 512 << 10, 8: 4 << 20, 64: 32 << 20, 1000: 32 << 20} {
		l := Limits{CacheMiB: mib}
		if got := l.ListBytes(); got != want || l.HotBytes() != int64(mib)<<20 {
			t.Errorf("--cache-memory %d: %d bytes for lists, %d for artifacts", mib, got, l.HotBytes())
		}
	}
}
