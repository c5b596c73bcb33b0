package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/printable"
)

// shadowedCommands returns the commands that manage shadowed versions. A version is shadowed if the
// mirror fetched it from the public upstream before its module path was configured as private.
func shadowedCommands() []*cobra.Command {
	const patternHelp = `

The pattern selects the undecided versions of the matching modules. To reverse a decision, add "@"
and a version or a range. The decision applies to all nodes, and is recorded in modmirror cluster
audit.`
	return []*cobra.Command{
		shadowedCommand(artifact.Undecided, &cobra.Command{
			Use:   "shadowed",
			Short: "List public versions that are stored under a private entry",
			Long: `Shadowed lists the versions that came from the public upstream before a private entry covered
their path. They may be a third party's code, so the mirror refuses them until you decide with
modmirror private adopt or modmirror private disown.`,
			Args: cobra.NoArgs,
		}),
		shadowedCommand(artifact.Adopted, &cobra.Command{
			Use:   "adopt PATTERN[@VERSIONS]",
			Short: "Serve the public versions of a repository that became private",
			Long: `Adopt declares that you published these versions, and made their repository private later. Clients
with permission to read the module get them again.` + patternHelp,
			Example: "  modmirror private adopt github.com/acme/lib",
			Args:    cobra.ExactArgs(1),
		}),
		shadowedCommand(artifact.Disowned, &cobra.Command{
			Use:   "disown PATTERN[@VERSIONS]",
			Short: "Keep refusing public versions that a third party published",
			Long: `Disown declares that a third party published these versions under your name. They stay refused, and
the alert clears. Their version numbers cannot be used again, because checksum databases never
forget a record. modmirror who lists the clients that fetched them.` + patternHelp + unconfirmedHelp,
			Example: "  modmirror private disown git.example.com/acme/lib",
			Args:    cobra.ExactArgs(1),
		}),
	}
}

// shadowedCommand sets up cmd to decide about versions that were fetched from the public upstream
// before their path became private: to serve them again (adopt) or keep refusing them (disown). If
// decision is [artifact.Undecided], the command only lists those versions.
func shadowedCommand(decision artifact.Ownership, cmd *cobra.Command) *cobra.Command {
	admin := client.TargetFlags(cmd)
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var report api.ShadowedReport
		var err error
		if decision == artifact.Undecided {
			report, err = api.ListShadowed.Call(cmd.Context(), admin, api.None{})
		} else {
			if _, err := names.ParseSelector(args[0]); err != nil {
				return config.Errorf("%v", err)
			}
			req := api.Decision{Match: args[0], Ownership: decision.String(), By: client.Actor()}
			report, err = api.DecideShadowed.Call(cmd.Context(), admin, req)
		}
		if err != nil {
			return err
		}

		err = errors.Join(printResult(out, report, printShadowed), incompleteError(report.Warnings))
		if decision == artifact.Disowned {
			return errors.Join(err, requireConfirmed(cmd.ErrOrStderr(), report.Confirmation))
		}
		printUnconfirmed(cmd.ErrOrStderr(), report.Unconfirmed)
		return err
	}
	return cmd
}

func printShadowed(out io.Writer, report api.ShadowedReport) error {
	w := newTable(out)
	if len(report.Versions) == 0 {
		fmt.Fprintln(w, "no public version is stored under a private entry of this node")
	} else {
		fmt.Fprintln(w, "VERSION\tDECISION")
	}

	for _, v := range report.Versions {
		fmt.Fprintf(w, "%s\t%s\n", printable.Text(v.Module+"@"+v.Version), printable.Text(v.Ownership))
	}
	return w.Flush()
}
