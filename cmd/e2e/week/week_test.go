//go:build slow

// Package week plays an ordinary week of a team with real binaries and the real go command.
// testdata/situations.txt says what happens, and testdata/week.txt records the results. So a change
// of behaviour is a diff of that file.
package week

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
)

const (
	scriptFile = "testdata/situations.txt"
	tableFile  = "testdata/week.txt"
)

var (
	onlyFlag     = flag.String("week.only", "", "play only the situations whose names match this regular expression")
	binaryFlag   = flag.String("week.binary", "", "play with this binary, and build none")
	commitFlag   = flag.String("week.commit", "", "play with this commit in place of the working tree")
	writeFlag    = flag.Bool("week.write", false, "write the results to "+tableFile)
	compareFlag  = flag.Bool("week.compare", false, "print the rows that differ from "+tableFile+", and pass")
	parallelFlag = flag.Int("week.parallel", 6, "play this many situations at a time; they mostly wait")
)

// The week runs only separate binaries, so the test binary needs no program.
func TestMain(m *testing.M) { harness.Main(m, nil) }

// product is the modmirror that plays the week.
type product struct {
	name   string
	binary string
	rules  string // the file with its alert rules
}

func chooseProduct(t *testing.T) product {
	const rules = "deploy/prometheus/modmirror.rules.yml"
	switch {
	case *binaryFlag != "":
		return product{name: filepath.Base(*binaryFlag), binary: *binaryFlag, rules: harness.Path(rules)}
	case *commitFlag != "":
		binary := harness.PastRelease{Commit: *commitFlag}.Build(t)
		return product{name: *commitFlag, binary: binary, rules: filepath.Join(filepath.Dir(binary), rules)}
	}

	site := harness.NewSite(t)
	site.UsePlainBinary()
	return product{name: "this tree", binary: site.Bin, rules: harness.Path(rules)}
}

func TestOrdinaryWeek(t *testing.T) {
	only, err := regexp.Compile(*onlyFlag)
	if err != nil {
		t.Fatal(err)
	}
	situations := parseScript(t, harness.ReadFile(t, scriptFile))
	recorded := parseTable(harness.ReadFile(t, tableFile))
	p := chooseProduct(t)

	// Unlike t.Parallel, the group keeps the order of the script.
	var group errgroup.Group
	group.SetLimit(*parallelFlag)
	played, count := make(table, len(situations)), 0
	for i, s := range situations {
		played[i] = recorded.section(s.name) // for a situation that is not played
		if !only.MatchString(s.name) {
			continue
		}

		count++
		group.Go(func() error {
			t.Run(s.name, func(t *testing.T) { played[i].rows = play(t, p, s) })
			return nil
		})
	}
	_ = group.Wait() // the subtests report their errors
	if count == 0 {
		t.Fatalf("no situation of %s matches %q", scriptFile, only)
	}

	switch changes := differences(p.name, played, filepath.Base(tableFile), recorded); {
	case *writeFlag:
		if err := os.WriteFile(tableFile, []byte(played.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	case *compareFlag && changes == "":
		fmt.Println("No row differs.")
	case *compareFlag:
		fmt.Print(changes)
	case changes != "":
		t.Errorf("the week has changed; if no row is worse, run make week WRITE=1\n%s", changes)
	}
}
