package mirror

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
)

// A long list is not filtered for each request, and still follows the policy at once.
func TestLongListIsFilteredOnce(t *testing.T) {
	index := newMemIndex()
	g := newRuled(t, func(c *setup) { c.Index = index })
	var versions []string
	for i := range 300 {
		versions = append(versions, g.lib(fmt.Sprintf("v1.%d.0", i)).Version)
	}

	var reads atomic.Int64
	index.whenAsked(func(string) { reads.Add(1) })
	g.apply("rules: [{deny: example.com/lib, versions: v1.0.0, reason: test}]")
	for range 50 {
		g.lists(libPath, strings.Join(versions[1:], " "))
	}
	if passes := int(reads.Load()) / len(versions); passes == 0 || passes > 10 {
		t.Errorf("50 lists read each version %d times", passes)
	}

	g.apply("rules: [{deny: example.com/lib, versions: 'v1.0.0 || v1.1.0', reason: test}]")
	g.lists(libPath, strings.Join(versions[2:], " "))
}
