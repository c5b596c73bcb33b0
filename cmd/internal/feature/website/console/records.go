package console

import (
	"modmirror/cmd/internal/api"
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
	return err
}

// showRows shows rows of the ledger. command names the equivalent modmirror subcommand.
func showRows(v *pageState, a api.Affected, command string) {
	v.warn(a.Warnings)
	v.warn(a.Notes)
	a.Rows = firstRows(v, a.Rows, command)
	v.Data = a
}
