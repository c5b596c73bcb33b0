package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/printable"
)

func waiverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "waiver",
		Short: "Request an exception to the policy, or decide on a request",
		Long: `Request a waiver, which allows one refused version until a date. Any valid token can request one. An
admin approves or declines the request. An approval adds the waiver to the policy.`,
	}

	return withSubcommands(cmd, waiverRequestCommand(), waiverListCommand(), waiverApproveCommand(), waiverDeclineCommand())
}

func waiverRequestCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "request MODULE@VERSION",
		Short:   "Request a waiver for a refused version, or its renewal",
		Example: `  modmirror waiver request example.com/m@v1.2.0 --reason "fixes our outage"`,
		Args:    cobra.ExactArgs(1),
	}

	send := waiverSender(cmd, api.RequestWaiver)
	reason := cmd.Flags().String("reason", "", "`text` that tells the admins why you need this version; required")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		mv, err := names.ParseVersion(args[0])
		if err != nil {
			return config.Errorf("%v", err)
		}
		if strings.TrimSpace(*reason) == "" {
			return config.Errorf("set --reason")
		}

		return send(api.WaiverRequest{
			Module:  mv.Path,
			Version: mv.Version,
			Reason:  *reason,
			By:      client.Actor(),
			NoProxy: module.MatchPrefixPatterns(noProxyPatterns(), mv.Path),
		})
	}
	return cmd
}

func waiverApproveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "approve ID",
		Short:   "Approve a request, and add its waiver to the policy",
		Example: `  modmirror waiver approve 3fa85f64 --until 14d`,
		Args:    cobra.ExactArgs(1),
	}

	send := waiverSender(cmd, api.ApproveWaiver)
	until := cmd.Flags().String("until", "", "last `date` of the waiver in UTC, or a duration such as 14d; required")
	reason := cmd.Flags().String("reason", "", "`text` for the requester and the audit log")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := api.ParseWaiverEnd(*until, time.Now()); err != nil {
			return config.Errorf("--until: %v", err)
		}
		return send(api.WaiverDecision{ID: args[0], Until: *until, Reason: *reason, By: client.Actor()})
	}
	return cmd
}

func waiverDeclineCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "decline ID",
		Short:   "Decline a request",
		Example: `  modmirror waiver decline 3fa85f64 --reason "use v1.2.1"`,
		Args:    cobra.ExactArgs(1),
	}

	send := waiverSender(cmd, api.DeclineWaiver)
	reason := cmd.Flags().String("reason", "", "`text` for the requester and the audit log; required")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if strings.TrimSpace(*reason) == "" {
			return config.Errorf("set --reason")
		}
		return send(api.WaiverDecision{ID: args[0], Reason: *reason, By: client.Actor()})
	}
	return cmd
}

// waiverSender declares the flags that the waiver commands share. It returns a function that posts
// a request body to e and prints the resulting state of the waiver request.
func waiverSender[Q any](cmd *cobra.Command, e api.Endpoint[Q, api.Waiver]) func(body Q) error {
	a := client.TargetFlags(cmd)
	out := outputFlag(cmd)
	return func(body Q) error {
		w, err := e.Call(cmd.Context(), a, body)
		if err != nil {
			return err
		}

		printUnconfirmed(cmd.ErrOrStderr(), w.Unconfirmed)
		printNodeWarnings(cmd, w.Warnings)
		text := fmt.Sprintf("request %s for %s@%s (%s) is %s",
			w.ID, w.Module, w.Version, strings.Join(w.Rules, ", "), waiverState(w))
		return out.result(w, "%s\n", printable.Text(text))
	}
}

func waiverState(w api.Waiver) string {
	if w.State == api.WaiverApproved {
		return "approved until " + w.Until.UTC().Format(time.RFC3339)
	}
	return w.State
}

func waiverListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List your requests; admins see all",
		Args:  cobra.NoArgs,
	}

	a := client.TargetFlags(cmd)
	out := outputFlag(cmd)
	open := cmd.Flags().Bool("open", false, "list only pending requests")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		all, err := api.ListWaivers.Call(cmd.Context(), a, api.None{})
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(w api.Waiver) bool { return *open && w.State != api.WaiverOpen })
		return printResult(out, all, printWaivers)
	}
	return cmd
}

func printWaivers(out io.Writer, all []api.Waiver) error {
	table := newTable(out)
	fmt.Fprintln(table, "ID\tSTATE\tVERSION\tRULES\tOWNER\tREASON\tANSWER")
	for _, w := range all {
		cells := []string{w.ID, waiverState(w), w.Module + "@" + w.Version, strings.Join(w.Rules, ","),
			w.Owner, w.Reason, strings.TrimSuffix(w.By+": "+w.Answer, ": ")}
		for i := range cells {
			cells[i] = printable.Text(cells[i])
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	return table.Flush()
}
