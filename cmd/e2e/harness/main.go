// Package harness runs real modmirror processes for tests. A [Site] is a fake upstream with its
// checksum database and one mirror in front of them. A [Cluster] has several nodes. A [Company] adds
// private modules, tokens and an own checksum database. In a [SpoiledSite], the sources fail now
// and then.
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

// These variables name the only directories in which the nodes and commands of a test look for each other.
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

// Main runs the tests with a command modmirror first in PATH. That command is the test binary itself,
// which then calls program. So the processes have the build tags and the race detector of the tests.
func Main(m *testing.M, program func()) {
	// This runs in each such process too, whatever environment the test has given it.
	name, value, _ := strings.Cut(NoMetadata, "=")
	if err := errors.Join(os.Setenv(name, value), os.Unsetenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
		os.Unsetenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")); err != nil {
		panic(err)
	}

	// Tests of processes mostly wait, so a small machine runs more of them than it has processors.
	// The flags are parsed later, so -parallel still decides.
	if err := flag.Set("test.parallel", strconv.Itoa(max(4, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}

	testscript.Main(m, map[string]func(){"modmirror": program})
}

// binDir returns the directory that [Main] puts first in PATH, and removes after the last test.
func binDir() string { return filepath.SplitList(os.Getenv("PATH"))[0] }
