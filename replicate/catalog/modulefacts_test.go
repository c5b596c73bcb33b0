package catalog

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
)

var factsTime = time.Unix(1e9, 0)

// newFactsMachine returns a catalog at the given level that stores example.com/m@v1.0.0.
func newFactsMachine(t *testing.T, level int64) retentionMachine {
	m := newRetentionMachine(t)
	m.want(nil, LevelCommand{level, "N"}, NewPublishCommand(m.p))
	return m
}

// record applies the commands for some news, and returns the modules whose lists they change.
func (m retentionMachine) record(news ...modfacts.News) (commands []Command, announced []string) {
	m.tb.Helper()
	commands, _, err := m.catalog.FactsCommands(m.tb.Context(), news, factsTime)
	if err != nil {
		m.tb.Fatal(err)
	}

	for _, c := range commands {
		switch result := m.apply(c)[0]; {
		case result.Err != nil:
			m.tb.Fatalf("%T: %v", c, result.Err)
		case result.Listed != "":
			announced = append(announced, result.Listed)
		}
	}
	for err := range m.catalog.Fsck(m.tb.Context(), nil, nil) {
		m.tb.Fatalf("fsck: %v", err)
	}
	return commands, announced
}

func (m retentionMachine) wantFacts(want modfacts.Facts) {
	m.tb.Helper()
	got, err := m.catalog.ModuleFacts(m.tb.Context(), m.mv.Path, m.mv.Version)
	if err != nil || !reflect.DeepEqual(got, want) {
		m.tb.Fatalf("ModuleFacts() = %.300s, %v, want %.300s", fmt.Sprintf("%+v", got), err, fmt.Sprintf("%+v", want))
	}
}

func atBothLevels(t *testing.T, test func(*testing.T, retentionMachine)) {
	for _, level := range []int64{moduleLevel - 1, moduleLevel} {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) { test(t, newFactsMachine(t, level)) })
	}
}

func TestFactsAreTheSameInTheRollbackWindow(t *testing.T) {
	atBothLevels(t, func(t *testing.T, m retentionMachine) {
		path, stored := m.mv.Path, []string{m.mv.Version}
		var many []string // several pages in the table of responses
		for i := range 1000 {
			many = append(many, fmt.Sprintf("v1.%d.0", i+1))
		}

		var want modfacts.Facts
		for _, news := range []modfacts.News{
			{Path: path, Fetched: stored},
			{Path: path, Missing: stored},
			{Path: path, Untagged: many},
			{Path: path, Place: new(modfacts.PackageElsewhere)},
			{Path: path, Listed: many},
			{Path: path, Listed: stored, Place: new(modfacts.Module)},
		} {
			epoch, changesLists := m.catalog.FactsEpoch(path), want.ChangeBy(news).ChangesLists()
			m.record(news)
			want = want.After(news)

			m.wantFacts(want)
			if changesLists && m.catalog.FactsEpoch(path) == epoch {
				t.Errorf("%+v leaves the epoch at %d", news, epoch)
			}
			if commands, _ := m.record(news); len(commands) > 0 {
				t.Errorf("known news needs %d commands, want none", len(commands))
			}
		}
	})
}

func TestListedVersionIsNeverUntagged(t *testing.T) {
	atBothLevels(t, func(t *testing.T, m retentionMachine) {
		stored := []string{m.mv.Version}
		m.record(modfacts.News{Path: m.mv.Path, Untagged: stored})
		m.want(nil, ListingCommand{artifact.Listing{Path: m.mv.Path, Versions: stored, Listed: factsTime}})
		m.wantFacts(modfacts.Facts{HasNotes: true})
	})
}

func TestEdgesHearOfAPackageThatWasListedAsNoModule(t *testing.T) {
	atBothLevels(t, func(t *testing.T, m retentionMachine) {
		m.want(nil, ListingCommand{artifact.Listing{Path: m.mv.Path, Listed: factsTime, LatestAt: factsTime}})

		if _, announced := m.record(modfacts.News{Path: m.mv.Path, Place: new(modfacts.Package)}); len(announced) == 0 {
			t.Error("no command names the module, so no edge requests a briefing")
		}
		if l, err := m.catalog.Listing(t.Context(), m.mv.Path); err != nil || !l.IsNoModule() {
			t.Errorf("Listing() = %+v, %v, want no module", l, err)
		}
	})
}

func TestFullTableOfResponsesEvictsNoFact(t *testing.T) {
	m := newFactsMachine(t, moduleLevel)
	stored := []string{m.mv.Version}
	m.record(modfacts.News{Path: m.mv.Path, Fetched: stored, Missing: stored, Place: new(modfacts.Package)})

	var rows []artifact.Response
	for _, old := range []artifact.ResponseID{oldFetchedID(m.mv), oldUntaggedID(m.mv.Path, 0), oldPlaceID(m.mv.Path)} {
		for i := range responsesPerGroup + 1 {
			id := artifact.ResponseID{old[0], byte(i), byte(i >> 8)}
			rows = append(rows, artifact.Response{ID: id, At: factsTime.Add(time.Hour), Codes: "none", Needed: true})
		}
	}
	m.want(nil, responseCommands(rows)...)
	m.wantFacts(modfacts.Facts{FromGit: stored, Untagged: stored, Place: modfacts.Package, HasNotes: true})
}

func TestRiseOfTheLevelMigratesFacts(t *testing.T) {
	// These are the rows of 0.12.0.
	var rows []artifact.Response
	for key, body := range map[string]string{
		"true /example.com/m/@v/v1.0.0.zip":   "",
		"true /example.com/m/@v/!h!e!a!d.zip": modfacts.Package.Codes(),
		"withdrawn example.com/m":             "v1.90.0\n",
		"withdrawn example.com/m 1":           "v1.0.0\n",
		"withdrawn example.com/m 2":           "",
	} {
		rows = append(rows, artifact.Response{ID: sha256.Sum256([]byte(key)), At: factsTime, Body: []byte(body)})
	}
	notFound := artifact.Response{ID: artifact.ResponseID{1}, At: factsTime, Codes: "none"}
	want := modfacts.Facts{
		FromGit: []string{"v1.0.0"}, Untagged: []string{"v1.0.0", "v1.90.0"}, Place: modfacts.Package, HasNotes: true,
	}

	m := newFactsMachine(t, moduleLevel-1)
	m.want(nil, ResponsesCommand{append(rows, notFound)})
	m.wantFacts(want)

	before, rise := dump(t, m.catalog), m.entry(LevelCommand{moduleLevel, "N"})
	m.catalog.BeforeCommit = func() error { return errors.New("the process ends here") }
	if _, failed := m.Apply(rise).(error); !failed || dump(t, m.catalog) != before {
		t.Fatal("an interrupted migration has changed the catalog")
	}

	m.catalog.BeforeCommit = nil
	if results, _ := m.Apply(rise).([]Result); len(results) != 1 || results[0].Err != nil {
		t.Fatalf("the second attempt gives %+v", results)
	}
	m.wantFacts(want)

	for _, r := range append(rows, notFound) {
		got, err := m.catalog.Response(t.Context(), r.ID)
		if isKept := !got.At.IsZero(); err != nil || isKept != r.IsNotFound() {
			t.Errorf("response %x = %+v, %v, want only the 404 to stay", r.ID[:4], got, err)
		}
	}
}
