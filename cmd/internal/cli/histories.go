package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/problem"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
	"modmirror/replicate/history"
)

// This file has the parts of "cluster remove", "cluster reset" and "bucket take-over" that choose
// between two histories. Each lists the changes that its choice gives up.

// listRivals returns the second histories against which a node can decide. An outdated node has
// seen some too, but has no quorum for a decision.
func listRivals(ctx context.Context, node *client.Client, view cluster.View) ([]history.Rival, error) {
	hasRival := func(m cluster.MemberView) bool { return m.ID == view.From && m.Problems.Has(problem.SecondHistory) }
	if !slices.ContainsFunc(view.Nodes, hasRival) {
		return nil, nil
	}
	return api.ListHistories.Call(ctx, node, api.None{})
}

// findRival returns the history with the given cluster id or node name. Four characters of the id
// are enough.
func findRival(rivals []history.Rival, name string) (_ history.Rival, ok bool) {
	for _, r := range rivals {
		hasNode := slices.ContainsFunc(r.Nodes, func(n history.Node) bool { return n.Name == name })
		if hasNode || len(name) >= 4 && strings.HasPrefix(r.Cluster, name) {
			return r, true
		}
	}
	return history.Rival{}, false
}

// rejectRival decides against a history that no member runs.
func rejectRival(cmd *cobra.Command, node *client.Client, out *output, rival history.Rival, yes bool) error {
	printRejection(out, rival)
	if err := out.confirmUnless(yes, "remove"); err != nil {
		return err
	}

	req := api.MemberChange{Verb: "remove", ID: rival.Cluster, By: client.Actor()}
	if _, err := api.ChangeMembers.Call(cmd.Context(), node, req); err != nil {
		return err
	}
	return out.result(object{"change": "remove", "id": rival.Cluster},
		"done: to use its machines again, run modmirror cluster reset --keep-blobs on them\n")
}

func printRejection(w io.Writer, rival history.Rival) {
	fmt.Fprintf(w, "this gives up the history of cluster %s; keep its nodes out of the load balancer\n",
		printable.Text(history.ShortID(rival.Cluster)))
	printUndone(w, rival.Theirs)
	if rival.Incomplete {
		fmt.Fprintln(w, "! its changes cannot all be read; repeat its revocations and removals here")
	} else if rival.Theirs.Summary(0) == "" {
		fmt.Fprintln(w, "this cluster has all its uploads, tokens, removals and its policy")
	}
}

// printResetLoss lists the changes of the stopped node in dir that a second history lacks.
func printResetLoss(ctx context.Context, w io.Writer, dir string) {
	cat, err := replicate.OpenCatalog(dir)
	if err != nil {
		return // a reset is the remedy for an unreadable catalog
	}
	defer cat.Close()

	rivals, err := replicate.SavedRivals(ctx, dir, cat.Reader)
	if err != nil {
		fmt.Fprintf(w, "! the changes that only this node has cannot be listed: %s\n", printable.Text(err.Error()))
	}
	for _, rival := range rivals {
		fmt.Fprintf(w, "If this node joins cluster %s, it gives up its own history.\n", printable.Text(history.ShortID(rival.Cluster)))
		printUndone(w, rival.Ours)
		if rival.Incomplete {
			fmt.Fprintln(w, "! that cluster cannot be read completely; repeat this one's revocations and removals there")
		}
	}
}

// printUndone lists the changes that a choice gives up.
func printUndone(w io.Writer, c history.Changes) {
	list := func(action string, subjects ...string) {
		for _, subject := range subjects {
			fmt.Fprintf(w, "! undone: %s %s\n", action, printable.Text(subject))
		}
	}

	list("the revocation of the token of", c.Revoked...)
	list("the removal of", c.Removed...)
	list("the block of", c.Blocked...)
	if c.Policy > 0 {
		list("policy", fmt.Sprint(c.Policy))
	}
	if c.SigningKey {
		list("the change of", "the signing key for sites")
	}
	list("the creation of the token", c.Tokens...)
	list("the added permissions of the token", c.Widened...)
	list("the upload of", c.Uploads...)
}
