//go:build wan

// Package failover runs real builds through a cluster during one failure after the other. See
// README.md.
package failover

import (
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

var (
	seed       = flag.Uint64("failover.seed", 1, "chooses the failures, their victims and lengths, and the builds")
	buildCount = flag.Int("failover.builds", 100, "how many builds meet short failures; each failure has 50")
	kinds      = flag.String("failover.kinds", "", "a regular expression that selects the kinds of failure")
	binary     = flag.String("failover.binary", "", "the absolute path of a modmirror to test in place of this tree")
)

// TestMain builds modmirror with failpoints, which can slow its disk down.
func TestMain(m *testing.M) {
	flag.Parse()
	if *binary == "" {
		dir, err := os.MkdirTemp("", "failover-binary-")
		if err != nil {
			log.Fatal(err)
		}
		defer os.RemoveAll(dir)

		*binary = filepath.Join(dir, "modmirror")
		cmd := exec.Command("go", "build", "-tags=faults", "-ldflags=-s -w", "-o", *binary, "modmirror/cmd/modmirror")
		if out, err := cmd.CombinedOutput(); err != nil {
			log.Panicf("go build: %v\n%s", err, out)
		}
	}

	m.Run()
}

// selectKinds returns the kinds that the flags ask for, in the order of the seed.
func selectKinds[Kind fmt.Stringer](t *testing.T, all []Kind) []Kind {
	pattern, err := regexp.Compile(*kinds)
	if err != nil {
		t.Fatalf("-failover.kinds: %v", err)
	}
	if matching(pattern, failures) == nil && matching(pattern, lastingFaults) == nil {
		t.Fatalf("-failover.kinds: %q matches none of the kinds in README.md", *kinds)
	}

	selected := matching(pattern, all)
	if selected == nil {
		t.Skip("-failover.kinds selects only kinds of the other test")
	}
	return selected
}

func matching[Kind fmt.Stringer](pattern *regexp.Regexp, all []Kind) (selected []Kind) {
	for _, i := range rand.New(rand.NewPCG(*seed, 0)).Perm(len(all)) {
		if pattern.MatchString(all[i].String()) {
			selected = append(selected, all[i])
		}
	}
	return selected
}
