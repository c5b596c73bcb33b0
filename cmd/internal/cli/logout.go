package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client/login"
	"modmirror/mirror/base/printable"
)

func logoutCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "logout [URL]",
		Short: "Revoke your token, and undo the settings of login",
		Long: `Revokes the token of the last login, or of the login to URL, and restores the settings of the go command.
Settings that you changed after the login are kept. GOPRIVATE gets the mirror's private patterns, so
that no public service learns their names. If the mirror is unavailable, nothing changes without --force.`,
		Example: "  modmirror logout",
		Args:    cobra.MaximumNArgs(1),
	}

	force := cmd.Flags().Bool("force", false, "forget the token even if it cannot be revoked")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		state, session, err := storedLogin(args)
		if errors.Is(err, errNoLogin) {
			return (&loginReport{Changes: []login.Change{}}).finish(out, "You are not logged in.")
		}
		if err != nil {
			return err
		}

		session = new(*session) // make a copy, because LogOut removes the original from state
		needsHelper := slices.ContainsFunc(state.Logins, func(o login.Login) bool {
			return o.URL != session.URL && !o.Netrc
		})
		machine, err := login.FindMachine(ctx, needsHelper)
		if err != nil {
			return err
		}

		report := &loginReport{URL: session.URL, Failover: session.Failover}
		session.Connect(ctx)
		revocation, err := session.Revoke(ctx)
		if len(revocation.Unconfirmed) > 0 {
			report.Problems = append(report.Problems, "the revocation of the token is committed, but not all nodes "+
				"have applied it; if the token has leaked, tell the mirror's operator")
		}
		if err != nil {
			if !*force {
				return fmt.Errorf("the token is not revoked: %w; try again later, or use --force", err)
			}
			report.Notes = append(report.Notes,
				fmt.Sprintf("The token stays valid until it expires. Revoke it at %s/account.", session.URL))
		}

		result, err := machine.LogOut(ctx, state, session.URL)
		if err != nil {
			return err
		}
		report.add(result)
		if warning := state.LeakWarning(session, machine.Getenv); warning != "" {
			report.Notes = append(report.Notes, warning)
		}
		report.Notes = append(report.Notes, session.ExportedProxyAdvice(machine.Getenv)...)
		return report.finish(out, "You are logged out of "+report.names()+".")
	}
	return cmd
}

// storedLogin returns the saved login for the URL in args. Without a URL, it returns the most
// recent login.
func storedLogin(args []string) (*login.State, *login.Login, error) {
	state, err := login.Load()
	if err != nil {
		return nil, nil, err
	}

	address := strings.Join(args, "")
	l := state.Find(address)
	if l == nil {
		return nil, nil, fmt.Errorf("%w: run modmirror login %s", errNoLogin, printable.Shell(cmp.Or(address, "URL")))
	}
	return state, l, nil
}

var errNoLogin = errors.New("you are not logged in")

// goauthCommand returns the credential helper that a login without netrc adds to GOAUTH. The go
// command runs it before its first request and after every 4xx response, so it does no more than
// read one file.
func goauthCommand() *cobra.Command {
	return &cobra.Command{
		Use:     login.HelperCommand + " [URL]",
		Short:   "Print your tokens for the go command (GOAUTH)",
		Example: "  go env -w 'GOAUTH=modmirror goauth;netrc'",
		Args:    cobra.MaximumNArgs(1),
		PreRunE: func(*cobra.Command, []string) error { return nil }, // skip loading the configuration
		RunE: func(cmd *cobra.Command, _ []string) error {
			state, err := login.Load()
			if err != nil {
				return err
			}
			return state.WriteCredentials(cmd.OutOrStdout())
		},
	}
}
