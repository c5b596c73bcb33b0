//go:build slow

package week

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// patience is how long a step waits for a state. A product that never reaches the state takes that
// long, and a busy machine must reach it sooner.
const patience = 40 * time.Second

// reaches reports whether cond becomes true within the limit. Its pauses are longer than those of
// package poll, because some conditions run a program.
func reaches(limit time.Duration, cond func() bool) bool {
	end := time.Now().Add(limit)
	for pause := 20 * time.Millisecond; !cond(); pause = min(pause*3/2, 3*time.Second) {
		if time.Now().After(end) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}

// play plays a situation with new mirrors and sources, and returns its rows.
func play(t *testing.T, p product, s *situation) (rows []row) {
	w := newWorld(t, p, s)
	for _, st := range s.steps {
		t.Logf("%s:%d: %s %s", scriptFile, st.line, st.places, st.text)
		if len(st.places) == 0 {
			for _, words := range st.commands() {
				w.change(words[0], words[1:])
			}
		}

		for _, place := range st.places {
			var results []string
			for _, words := range st.commands() {
				results = append(results, w.observe(place, st.project, words))
			}
			slices.Sort(results)

			command := st.text
			if st.project != "" {
				command = st.project + ": " + command
			}
			rows = append(rows, row{st.phase, place, command, strings.Join(slices.Compact(results), "; ")})
		}
	}

	// A problem that ends by itself would make the rows depend on timing.
	var states map[string]state
	reaches(patience, func() bool {
		states = w.states(s.places...)
		return !slices.ContainsFunc(s.places, func(place string) bool { return states[place] != allWell })
	})
	for _, place := range s.places {
		rows = append(rows, row{"afterwards", place, "health and alerts", states[place].String()})
	}
	return rows
}

// change runs a step that has no row.
func (w *world) change(verb string, args []string) {
	clear(w.fromGit)

	switch verb {
	case "release":
		w.sources.release(args[0], args[1], args[2:])
	case "push":
		w.sources.push(args[0], args[1], args[2:])
	case "move":
		w.sources.move(args[0], args[1])
	case "check-out":
		w.sources.checkOut(args[0], w.file("checkout"))
	case "delete-tag":
		w.sources.deleteTags(args[0], args[1:])
	case "lfs-push":
		w.sources.pushLFS(args[0], args[1])
	case "fault":
		w.waitInSync()
		w.sources.faults.add(args[0], args[1], args[2:])
	case "quota":
		w.sources.faults.setQuota(w.number(args[0]))
	case "repair":
		w.sources.faults.repair()
	case "repair-soon":
		time.AfterFunc(3*time.Second, w.sources.faults.repair)
	case "project":
		w.projects[args[0]] = w.sources.projectFiles(args[1:])
		w.writeFiles(w.file("projects/"+args[0]), w.projects[args[0]])
	case "advisory":
		w.Write("feed.json", advisory(args[0], args[1]))
	case "policy":
		w.Write("policy.yaml", strings.ReplaceAll(strings.Join(args, " "), "FEED", w.file("feed.json")))
	case "entry":
		w.writePrivateEntry(strings.Join(args, " "))
	case "token":
		w.tokenFile = args[0]
	case "store":
		w.store(args[0], args[1:])
	case "switch-off":
		w.switchOff(args[0])
	case "switch-on":
		w.switchOn(args[0])
	case "restart":
		w.restart(args)
	default:
		w.T.Fatalf("unknown step %q", verb)
	}
}

// observe runs a command at a place, and returns the result for its row.
func (w *world) observe(place, project string, words []string) string {
	words, wanted := cutWords(w.fillIn(words), "?")

	proxy := "MIRROR"
	if value, ok := strings.CutPrefix(words[0], "GOPROXY="); ok {
		proxy, words = value, words[1:]
	}

	var result, output string
	switch verb, args := words[0], words[1:]; verb {
	case "go":
		result, output = w.observeGo(strings.ReplaceAll(proxy, "MIRROR", w.clientURL(w.node(place))), project, args)
	case "modmirror":
		result, output = w.operate(place, args)
	case "restore":
		result, output = w.restore(args[0])
	case "offers":
		result, output = w.offers(w.node(place), args[0])
	case "compare":
		result, output = w.compare(w.node(place), args[0])
	case "GET":
		status, body := w.get(w.node(place), args[0])
		result, output = strconv.Itoa(status), body
	case "await":
		result = w.await(place, args)
	default:
		w.T.Fatalf("unknown command %q", verb)
	}

	for _, word := range wanted {
		if strings.Contains(output, word) {
			result += ", names " + word
		} else {
			result += ", does not name " + word
		}
	}
	w.T.Logf("%s: %s\n%s", place, result, output)
	return shortNames.Replace(result)
}

// fillIn replaces the placeholders for values that the script cannot know.
func (w *world) fillIn(words []string) (filled []string) {
	values := strings.NewReplacer("COMMIT", w.sources.lastPush, "REQUEST", w.lastWaiver)
	for _, word := range words {
		filled = append(filled, values.Replace(word))
	}
	return filled
}

// cutWords returns the words before and after a separator.
func cutWords(words []string, separator string) (before, after []string) {
	if i := slices.Index(words, separator); i >= 0 {
		return slices.Clip(words[:i]), words[i+1:]
	}
	return words, nil
}

// await waits for a state, and returns "yes" or "never".
func (w *world) await(place string, args []string) string {
	limit := patience
	if d, err := time.ParseDuration(args[0]); err == nil {
		limit, args = d, args[1:]
	}

	var seen string
	var cond func() bool
	switch args[0] {
	case "GET":
		cond = func() bool {
			status, body := w.get(w.node(place), args[1])
			seen = fmt.Sprint(status, " ", body)
			return status == w.number(args[2]) && strings.Contains(body, strings.Join(args[3:], " "))
		}
	case "health":
		cond = func() bool {
			seen = w.states(place)[place].String()
			return strings.Contains(seen, strings.Join(args[1:], " "))
		}
	case "quota-used-up":
		cond = w.sources.faults.isQuotaUsedUp
	default:
		w.T.Fatalf("unknown state %q", args[0])
	}

	if !reaches(limit, cond) {
		w.T.Logf("%s: the last state was %.500q", place, seen)
		return "never"
	}
	w.T.Logf("%s: %.200q", place, seen)
	return "yes"
}

// store requests the files of module versions, as a client's download does.
func (w *world) store(places string, versions []string) {
	for _, place := range w.situation.expandPlaces(places) {
		n := w.node(place)
		for _, version := range versions {
			m := parseVersion(version)
			for _, ext := range []string{".info", ".mod", ".zip"} {
				path := "/" + w.escape(m.Path) + "/@v/" + w.escape(m.Version) + ext
				if status, body := w.get(n, path); status != http.StatusOK {
					w.T.Fatalf("GET %s at the %s = %d %q, want 200", path, place, status, body)
				}
			}
		}
	}
}

func (w *world) number(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		w.T.Fatal(err)
	}
	return n
}

// advisory returns an OSV entry for all versions of a module before the fix.
func advisory(path, fix string) string {
	const format = `{"id":"GO-2030-0001","modified":"2024-01-01T00:00:00Z","affected":[{
		"package":{"name":%q,"ecosystem":"Go"},
		"ranges":[{"type":"SEMVER","events":[{"introduced":"0"},{"fixed":%q}]}]}]}`
	return fmt.Sprintf(format, path, strings.TrimPrefix(fix, "v"))
}
