package console

import (
	"slices"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/web/layout"
)

func showRemovals(v *visit) error {
	var all []api.Removal
	if err := v.call("GET /v1/removals", nil, &all); err != nil {
		return err
	}
	slices.SortStableFunc(all, func(a, b api.Removal) int { return b.Time.Compare(a.Time) })
	v.Data = struct{ Removals []api.Removal }{firstRows(v, all, "remove --list")}
	return nil
}

func changeRemoval(v *visit) error {
	target := v.field("target")
	q := api.Removal{Reason: v.field("reason"), Undo: v.Form.Has("undo")}
	q.Module, q.Version, _ = strings.Cut(target, "@")

	ask, result := question{"Remove " + target + "?",
		"All nodes refuse this version and delete its zip. Builds that need it fail.", "Remove"}, "removed"
	if q.Undo {
		ask, result = question{"Undo the removal of " + target + "?",
			"Clients get this version again, if its source still has it.", "Undo the removal"}, "no longer removed"
	}

	valid := q
	valid.By, valid.Time = v.actor(), v.Now
	if err := valid.Check(); err != nil { // do not ask the visitor to confirm an invalid request
		return layout.BadRequest("%v", err)
	}

	if !v.confirmed(ask) {
		return nil
	}
	if err := v.call("POST /v1/removals", q, &q); err != nil {
		return err
	}

	all := strings.Join(append([]string{q.Module + "@" + q.Version}, q.Also...), ", also as ")
	switch {
	case q.Warning != "":
		// Show this as an error, because "modmirror remove" also fails in this case.
		v.report(layout.Bad, q.Confirmation, "%s is %s, but %s.", all, result, q.Warning)
	case q.Again:
		v.report(layout.Note, q.Confirmation, "%s was removed already. It now has your reason.", all)
	default:
		v.done(q.Confirmation, "%s is %s.", all, result)
	}
	return nil
}
