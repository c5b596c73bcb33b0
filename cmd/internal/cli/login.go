package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/client/login"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/units"
)

// loginReport is the result of the "login" and "logout" commands.
type loginReport struct {
	URL      string         `json:"url"`
	Changes  []login.Change `json:"changes"`
	Netrc    string         `json:"netrc,omitempty"`      // path of the netrc file, if it was changed
	Checked  string         `json:"downloaded,omitempty"` // the module version downloaded as a test
	Notes    []string       `json:"notes,omitempty"`
	Problems []string       `json:"problems,omitempty"`
	// Refused is true if nothing was changed because the new settings would break other modules.
	Refused bool `json:"refused,omitzero"`
}

func loginCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "login [URL]",
		Short: "Sign in, and set up the go command for a mirror",
		Long: `Signs in with a browser, and stores a personal token that only you can read. Over ssh, it prints a URL
and a code for a browser on another machine.

It then sets GOPROXY, GOSUMDB and GOAUTH with go env -w, reports settings that would bypass the mirror,
and downloads a module as a check. Without a URL, it renews the last login.`,
		Example: "  modmirror login https://goproxy.example.com",
		Args:    cobra.MaximumNArgs(1),
	}

	netrc := cmd.Flags().Bool("netrc", false,
		"keep the token in netrc instead of setting GOAUTH; the default before Go 1.24")
	asAdmin := cmd.Flags().Bool("admin", false,
		"ask for your admin role, for commands such as policy apply; also at each renewal")
	noBrowser := cmd.Flags().Bool("no-browser", false, "print a URL and a code, and open no browser")
	expires := cmd.Flags().String("expires", "",
		"`lifetime` of the token, such as 7d (default: 30d, or the mirror's maximum)")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		state, err := login.Load()
		if err != nil {
			return err
		}

		var l login.Login
		if len(args) > 0 {
			l.URL, err = login.ParseURL(args[0])
		} else if last := state.Find(""); last != nil {
			l.URL = last.URL
		} else {
			err = errors.New("name the mirror: modmirror login https://goproxy.example.com")
		}
		if err != nil {
			return config.Errorf("%v", err)
		}

		l.Netrc, l.Admin = *netrc, *asAdmin
		if old := state.Find(l.URL); old != nil {
			l.Netrc = l.Netrc || old.Netrc && !cmd.Flags().Changed("netrc")
			l.Admin = l.Admin || old.Admin && !cmd.Flags().Changed("admin")
		}

		how := login.SignIn{Out: cmd.ErrOrStderr()}
		if !*noBrowser {
			how.Browser = login.Browser()
		}
		if *expires != "" {
			if how.Lifetime, err = units.ParseDuration(*expires); err != nil || how.Lifetime < time.Minute {
				return config.Errorf("--expires %q: want a minute or more, such as 12h or 7d", *expires)
			}
		}

		report, err := logIn(cmd.Context(), &l, how)
		if err != nil {
			return err
		}
		if report.Refused {
			return report.finish(out, "The login to "+l.URL+" has changed nothing.")
		}
		return report.finish(out, "You are logged in to "+l.URL+".")
	}
	return cmd
}

// logIn signs in and configures the go command. It changes nothing until the mirror has issued a
// token.
func logIn(ctx context.Context, l *login.Login, how login.SignIn) (*loginReport, error) {
	machine, err := login.FindMachine(ctx, !l.Netrc)
	if err != nil {
		return nil, err
	}
	l.Netrc = l.Netrc || !machine.HasGOAUTH()

	if err := l.SignIn(ctx, how); err != nil {
		return nil, err
	}
	check, err := l.Configure(ctx)
	if err != nil {
		return nil, err
	}
	state, err := login.Load() // reload: the sign-in may have taken minutes
	if err != nil {
		return nil, err
	}

	report := &loginReport{URL: l.URL}
	// Keep a copy of the new login, because renew may put the old token back into l.
	issued := *l
	// If the user was already logged in to this mirror, there are now two tokens. The spare one
	// will be revoked.
	var spare *login.Login
	if old := state.Find(l.URL); old != nil {
		spare = report.renew(ctx, l, *old)
	}

	report.Changes, err = machine.LogIn(ctx, state, l)
	if errors.As(err, new(*login.ConflictError)) {
		return abandon(ctx, issued, err), nil
	}
	if err != nil {
		return nil, err
	}
	report.Netrc = l.NetrcFile

	if spare != nil {
		if err := spare.Revoke(ctx); err != nil {
			report.Notes = append(report.Notes, fmt.Sprintf(staysValid, err))
		}
	}

	report.Problems = state.Obstacles(os.Getenv)
	report.Notes = append(report.Notes, state.Leftovers(os.Getenv)...)
	if strings.HasPrefix(l.URL, "http://") {
		report.Notes = append(report.Notes,
			"The go command sends no token over plain http, so it gets only public modules.")
		if path, _, _ := strings.Cut(check, "@"); module.MatchPrefixPatterns(strings.Join(l.Private, ","), path) {
			check = ""
		}
	}
	report.check(ctx, machine.Go, check)
	return report, nil
}

// abandon revokes a newly issued token after the go command could not be configured to use it. The
// returned report gives the reason.
func abandon(ctx context.Context, l login.Login, why error) *loginReport {
	r := &loginReport{URL: l.URL, Changes: []login.Change{}, Problems: []string{login.Printable(why.Error())},
		Refused: true}
	if err := l.Revoke(ctx); err != nil {
		r.Notes = []string{fmt.Sprintf(staysValid, err)}
	}
	return r
}

const staysValid = "A token that this machine no longer needs stays valid until it expires: %v"

// renew handles a repeated login to the same mirror. It returns the login whose token should be
// revoked, normally the old one, or nil if that cannot be determined.
//
// Revoking a token also revokes all tokens derived from it. So if the user approved the new token
// using the old one, renew keeps the old token in l and returns the new one for revocation.
func (r *loginReport) renew(ctx context.Context, l *login.Login, old login.Login) (spare *login.Login) {
	made, err := old.HasMade(ctx, l)
	if err != nil {
		r.Notes = append(r.Notes, fmt.Sprintf(staysValid, err))
		return nil
	}
	if made {
		l.Token, old.Token = old.Token, l.Token
		r.Notes = append(r.Notes,
			"Your token is not renewed: the browser signed in with it, and a token cannot prolong itself. "+
				"Sign out there, sign in with your provider or another token, and run modmirror login again.")
	}
	return &old
}

// anyPublicModule is a small module that is used for the test download if the mirror is still
// empty.
const anyPublicModule = "golang.org/x/sync@v0.1.0"

// check downloads a module version with the new settings.
func (r *loginReport) check(ctx context.Context, goCommand login.Go, stored string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	switch err := goCommand.Download(ctx, cmp.Or(stored, anyPublicModule)); {
	case err == nil:
		r.Checked = cmp.Or(stored, anyPublicModule)
	case stored == "" && strings.Contains(err.Error(), "404 Not Found"):
		// We have to match the message, because the go command reports errors only as text.
		r.Notes = append(r.Notes, "The go command reaches the mirror, which has no module to download yet.")
	default:
		r.Problems = append(r.Problems, fmt.Sprintf("the download as a check failed: %v", err))
	}
}

// finish prints the report, and returns an error if it lists any problems.
func (r *loginReport) finish(out *output, headline string) error {
	var text strings.Builder
	r.print(&text, headline)
	err := out.result(r, "%s", &text)
	if err == nil && len(r.Problems) > 0 {
		return client.ErrReported
	}
	return err
}

func (r *loginReport) print(w io.Writer, headline string) {
	fmt.Fprintln(w, headline)
	for _, c := range r.Changes {
		from, to := login.Printable(config.HideCredentials(c.From)), login.Printable(config.HideCredentials(c.To))
		if to == "" {
			fmt.Fprintf(w, "  unset %s (was %s)\n", c.Name, from)
		} else {
			fmt.Fprintf(w, "  set %s=%s (was %s)\n", c.Name, to, cmp.Or(from, "unset"))
		}
	}

	if r.Netrc != "" {
		fmt.Fprintln(w, "  changed", r.Netrc)
	}
	if r.Checked != "" {
		fmt.Fprintf(w, "The go command has downloaded %s as a check.\n", login.Printable(r.Checked))
	}

	for _, note := range r.Notes {
		fmt.Fprintln(w, note)
	}
	for _, problem := range r.Problems {
		fmt.Fprintln(w, "PROBLEM:", problem)
	}
}
