package cli

import (
	"errors"
	"fmt"
	"io"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
)

// unconfirmedHelp ends the help of the commands that call [requireConfirmed].
const unconfirmedHelp = `

If a node has not applied the change, the command names it and exits with 1. The change stays
committed, and that node applies it when it catches up.`

// unconfirmedEdgeHelp follows unconfirmedHelp if the command also waits for edges.
const unconfirmedEdgeHelp = `
The same holds for a running edge that does not confirm the change within 10 seconds.`

// requireConfirmed names the nodes and edges that have not applied a change, and returns an error if
// there are any. It is for changes that restrict access, which they may still grant.
func requireConfirmed(w io.Writer, c api.Confirmation) error {
	printUnconfirmed(w, c.Unconfirmed)
	printSilentEdges(w, c.SilentEdges)

	const format = "the change is committed, but not yet in force on %s; do not repeat it, but wait until %s"
	var nodesErr, edgesErr error
	if n := len(c.Unconfirmed); n > 0 {
		nodesErr = fmt.Errorf(format, units.Count(n, "node"), "modmirror cluster status shows that all nodes have caught up")
	}
	if n := len(c.SilentEdges); n > 0 {
		edgesErr = fmt.Errorf(format, units.Count(n, "edge"), "modmirror status shows no silent edge")
	}
	return errors.Join(nodesErr, edgesErr)
}

func printSilentEdges(w io.Writer, edges []api.Edge) {
	for _, e := range edges {
		fmt.Fprintf(w, "warning: edge %s does not have this change yet: %s\n",
			printable.Text(e.Name), printable.Text(e.SilenceAdvice()))
	}
}
