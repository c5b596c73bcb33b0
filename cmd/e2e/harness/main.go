// Package harness runs real modmirror processes for tests. A [Site] is a fake upstream with its
// checksum database and one mirror in front of them. A [Cluster] has several nodes. A [Company]
// adds private modules, tokens and its own checksum database. In a [SpoiledSite], the upstreams
// fail intermittently.
//
// The first word of a name tells whether the helper waits:
//
//	Wait    polls until a condition holds, or a timeout expires
//	Want    checks once, and fails the test on a mismatch
//	Must    acts once, and ends the test on an error
//	Try     acts once, and leaves the result to the caller; so does Run
//	Start   starts a process, and returns when it is ready
//	Launch  starts a process, and returns at once
//
// A package that starts processes calls [Main] from its TestMain.
package harness

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"modmirror/cmd/internal/config/runfile"
)

// These environment variables replace the system directories in which commands look for running
// nodes, so that a test finds only its own nodes.
const (
	RunningPlaceVariable = "TEST_RUNNING_PLACE"
	SystemDataVariable   = "TEST_SYSTEM_DATA"
)

func init() {
	runfile.SystemDataDir = os.Getenv(SystemDataVariable)
	runfile.Places = func() []runfile.Place {
		if dir := os.Getenv(RunningPlaceVariable); dir != "" {
			return []runfile.Place{{Dir: dir}}
		}
		return nil
	}
}

// Main runs the tests with a "modmirror" command at the front of PATH. That command is the test
// binary itself, which calls program when invoked under this name. Subprocesses therefore share the
// tests' build tags and race detector setting.
func Main(m *testing.M, program func()) {
	// Disable cloud credential lookups. Every modmirror subprocess runs this code too, so it
	// applies regardless of the environment that a test passes.
	name, value, _ := strings.Cut(NoMetadata, "=")
	if err := errors.Join(os.Setenv(name, value), os.Unsetenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
		os.Unsetenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")); err != nil {
		panic(err)
	}

	// These tests mostly wait for subprocesses, so run at least four in parallel even on a small
	// machine. Flags are parsed later, so an explicit -parallel takes precedence.
	if err := flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}

	testscript.Main(m, map[string]func(){"modmirror": program})
}

// binDir returns the directory that [Main] puts first in PATH, and removes after the last test.
func binDir() string { return filepath.SplitList(os.Getenv("PATH"))[0] }
