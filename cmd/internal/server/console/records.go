package console

import (
	"slices"

	"modmirror/cmd/internal/api"
	"modmirror/replicate/catalog"
)

func showLedger(v *pageState) error {
	return showRows(v, api.WhoPath+v.query("q", "client", "since", "kind"), "who")
}

func showAffected(v *pageState) error {
	return showRows(v, api.AffectedPath+v.query("q", "client", "since", "malicious"), "affected")
}

// showRows calls the API at path and shows the resulting ledger rows. command names the equivalent
// modmirror subcommand, "who" or "affected". Both responses decode into [api.Affected]; a "who"
// response just contains no advisories.
func showRows(v *pageState, path, command string) error {
	var a api.Affected
	if err := v.call("GET "+path, nil, &a); err != nil {
		return err
	}

	v.warn(a.Warnings)
	a.Rows = firstRows(v, a.Rows, command)
	v.Data = a
	return nil
}

func showAudit(v *pageState) error {
	var all []catalog.Audit
	if err := v.call("GET /v1/audit", nil, &all); err != nil {
		return err
	}

	all = slices.DeleteFunc(all, func(a catalog.Audit) bool { return !v.matches(a.Actor, a.Action, a.Reason) })
	slices.Reverse(all)
	v.Data = struct{ Rows []catalog.Audit }{firstRows(v, all, "cluster audit")}
	return nil
}
