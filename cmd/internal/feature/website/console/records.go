package console

import (
	"errors"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
)

func showLedger(v *pageState) error {
	a, err := call(v, api.Who, api.Who.QueryFrom(v.field))
	if err == nil {
		showRows(v, api.Affected{Answer: a}, "who")
	}
	return err
}

func showAffected(v *pageState) error {
	a, err := call(v, api.ListAffected, api.ListAffected.QueryFrom(v.field))
	if err == nil {
		showRows(v, a, "affected")
	}
	if errors.Is(err, artifact.ErrPolicy) { // the user is an admin, so this says what the mirror lacks
		v.addNotice(layout.Warn, "%s", layout.ErrorOf(err).Text)
		return nil
	}
	return err
}

// showRows shows rows of the ledger. command names the equivalent modmirror subcommand.
func showRows(v *pageState, a api.Affected, command string) {
	v.warn(a.Warnings)
	v.warn(a.Notes)
	a.Rows = firstRows(v, a.Rows, command)
	v.Data = a
}
