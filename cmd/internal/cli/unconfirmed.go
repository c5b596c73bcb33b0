package cli

import (
	"fmt"
	"io"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/units"
)

// unconfirmedHelp ends the help of the commands that call [requireConfirmed].
const unconfirmedHelp = `

If a node has not applied the change, the command names it and exits with 1. The change stays
committed, and that node applies it when it catches up.`

// requireConfirmed names the nodes that have not applied a change, and returns an error if there are
// any. It is for changes that restrict access, which such a node may still grant.
func requireConfirmed(w io.Writer, c api.Confirmation) error {
	if len(c.Unconfirmed) == 0 {
		return nil
	}

	printUnconfirmed(w, c.Unconfirmed)
	return fmt.Errorf("the change is committed, but not yet in force on %s; do not repeat it, "+
		"but wait until modmirror cluster status shows that all nodes have caught up", units.Count(len(c.Unconfirmed), "node"))
}
