package console

import (
	"slices"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

func showRemovals(v *pageState) error {
	all, err := call(v, api.ListRemovals, api.None{})
	if err != nil {
		return err
	}
	slices.SortStableFunc(all, func(a, b api.Removal) int { return b.Time.Compare(a.Time) })
	v.Data = struct{ Removals []api.Removal }{firstRows(v, all, "remove --list")}
	return nil
}

func changeRemoval(v *pageState) error {
	target := v.field("target")
	removal := api.Removal{Reason: v.field("reason"), Undo: v.Form.Has("undo")}
	removal.Module, removal.Version, _ = strings.Cut(target, "@")

	result := "removed"
	prompt := question{
		Title:  "Remove " + target + "?",
		Effect: "All nodes refuse this version and delete its zip. Builds that need it fail.",
		Button: "Remove",
		Action: catalog.ActionRemove,
	}
	if removal.Undo {
		result = "no longer removed"
		prompt = question{
			Title:  "Undo the removal of " + target + "?",
			Effect: "Clients get this version again, if its source still has it.",
			Button: "Undo the removal",
			Action: catalog.ActionUndoRemove,
		}
	}

	// Validate a copy with By and Time filled in. The request itself is sent without them.
	valid := removal
	valid.By = v.actor()
	valid.Time = v.Now
	if _, err := valid.Parse(); err != nil { // do not ask the visitor to confirm an invalid request
		return layout.BadRequest("%v", err)
	}

	if !v.confirmed(prompt) {
		return nil
	}
	removal, err := call(v, api.Remove, removal)
	if err != nil {
		return err
	}

	if len(removal.Kept) > 0 {
		v.addNotice(layout.Warn, "Other versions are %s.", removal.KeptAdvice())
	}
	if len(removal.SameCommit) > 0 {
		v.addNotice(layout.Warn, "Other versions are %s.", removal.SameCommitNotice())
	}
	if len(removal.UnknownCommit) > 0 {
		v.addNotice(layout.Warn, "Other versions are %s.", removal.UnknownCommitNotice())
	}

	all := strings.Join(append([]string{removal.Module + "@" + removal.Version}, removal.Also...), ", also as ")
	switch {
	case removal.Warning != "":
		// Show this as an error, because "modmirror remove" also fails in this case.
		v.showOutcome(layout.Bad, removal.Confirmation, "%s is %s, but %s.", all, result, removal.Warning)
	case removal.Again:
		v.showOutcome(layout.Note, removal.Confirmation, "%s was removed already. It now has your reason.", all)
	case !removal.Undo && removal.Bytes == 0:
		v.showOutcome(layout.Warn, removal.Confirmation,
			"%s is removed, but its zip was not stored. It will not be fetched. Check the name for a typing error.", all)
	default:
		v.showSuccess(removal.Confirmation, "%s is %s.", all, result)
	}
	return nil
}
