//go:build slow

package incidents

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/e2e/harness"
)

const (
	// A mirror gets this long to catch up in the background. The test waits for all of it only if a
	// cell differs from the table, or while it writes the table.
	patience = 45 * time.Second
	// Each look costs some requests at every node.
	lookInterval = 3 * time.Second
)

// finding is the state of an action at one node.
type finding struct {
	isInForce bool
	isUnclear bool   // the node has failed, or has not yet loaded a file
	warning   string // the response's own words for what it lacks
	evidence  string
}

// cell is a verdict with its reason.
type cell struct {
	verdict  verdict // empty while a node is unclear
	evidence string
}

// judge returns the cells of the event that has just happened, by the names of the actions.
// recorded, which may be nil, only shortens the wait for cells that will never hold.
func (w *world) judge(recorded row) map[string]cell {
	var direct, afterPipeline []action
	for _, a := range actions {
		switch {
		case !w.event.affects(a):
		case a.isAfterPipeline:
			afterPipeline = append(afterPipeline, a)
		default:
			direct = append(direct, a)
		}
	}

	cells := map[string]cell{}
	w.settle(direct, recorded, cells)
	if len(afterPipeline) > 0 {
		if cells[deny].verdict == holds {
			w.told.Reset() // the event's warnings do not excuse the pipeline
		}
		w.runPipeline("apply") // a failed policy test would hide a fault of this command
		w.settle(afterPipeline, recorded, cells)
	}
	return cells
}

// settle looks at the nodes until the cells of some actions are final.
func (w *world) settle(open []action, recorded row, cells map[string]cell) {
	// The time of a look does not count, so a slow machine gets more.
	for waited := time.Duration(0); ; waited += lookInterval {
		w.waitServing()
		open = slices.DeleteFunc(open, func(a action) bool {
			cells[a.name] = w.look(a)
			return w.isFinal(a, cells[a.name].verdict, recorded[a.name])
		})
		if len(open) == 0 || waited >= patience {
			break
		}
		w.turns.sleep(lookInterval)
	}

	for _, a := range open {
		if c := cells[a.name]; c.verdict == "" {
			w.T.Fatalf("%s stays unclear: %s", a.name, c.evidence)
		}
	}
}

// isFinal reports whether a later look must not improve a verdict.
func (w *world) isFinal(a action, got, recorded verdict) bool {
	switch got {
	case "":
		return false
	case holds, unknowable:
		return true
	case named:
		mayArrive := a.isHistory || w.event.learnsFromOthers
		return got == recorded || !mayArrive
	}

	// A node serves with its own data until it has reached the others. Otherwise, not even a moment is allowed.
	return a.isAfterPipeline || !w.event.learnsFromOthers
}

// look returns the worst cell that any running node gives.
func (w *world) look(a action) cell {
	order := []verdict{holds, named, unknowable, "", lost}
	worst := cell{verdict: holds}
	for _, n := range w.Alive() {
		if c := w.lookAt(n, a); slices.Index(order, c.verdict) > slices.Index(order, worst.verdict) {
			worst = c
		}
	}
	return worst
}

func (w *world) lookAt(n *harness.Node, a action) cell {
	f := a.check(w, n)
	evidence := fmt.Sprintf("at %s, %s", n.Name, f.evidence)
	if f.isUnclear {
		return cell{evidence: evidence}
	}
	if f.isInForce {
		return cell{holds, evidence}
	}

	if f.warning == "" && a.namedBy != "" {
		f.warning = regexp.MustCompile(a.namedBy).FindString(w.told.String())
	}
	switch {
	case f.warning != "":
		return cell{named, fmt.Sprintf("%s; the mirror says %q", evidence, strings.TrimSpace(f.warning))}
	case w.event.cannotKnow:
		return cell{unknowable, evidence}
	}
	return cell{lost, evidence}
}
