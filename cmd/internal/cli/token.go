package cli

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/replicate/catalog"
)

func tokenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Manage client tokens",
		Long: `Manage the tokens that clients need for private modules. A client sends its token as the password,
with any user name, from .netrc or GOAUTH.

These commands need the admin role or the cluster token.

A person without the admin role can list and revoke their own tokens.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	cmd.AddCommand(tokenAddCommand(), tokenListCommand(), tokenRotateCommand(), tokenRevokeCommand())
	return cmd
}

func tokenAddCommand() *cobra.Command {
	var q api.TokenRequest
	var expires string
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a token",
		Long: `Create a token and print it on standard output. It is shown only once, because the cluster stores
only its hash. NAME identifies the token in lists and in the audit log.

With --edge, the token is for the edges of one site, and includes the key with which they recognize
this mirror. They serve public modules, and the private ones of --read.`,
		Example: `  T=$(modmirror token add ci --read github.com/acme --expires 90d)
  modmirror token add paris --edge --read github.com/acme > paris.token`,
		Args: cobra.ExactArgs(1),
	}

	a := adminFlags(cmd)
	cmd.Flags().StringSliceVar(&q.Read, "read", nil,
		"allow reading private modules that match these `patterns`, as in GOPRIVATE; * matches all")
	cmd.Flags().StringVar(&expires, "expires", "90d",
		"`lifetime` such as 12h or 90d, a date such as 2030-12-31, or never")
	cmd.Flags().BoolVar(&q.Admin, "admin", false,
		"allow administration: all tokens, the policy, removals and the whole ledger")
	cmd.Flags().BoolVar(&q.Edge, "edge", false, "make the token for an edge, or a follower that obeys")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t := catalog.Token{Name: args[0]}
		secret := t.NewSecret()
		q.Name, q.Hash = t.Name, hex.EncodeToString(t.Hash[:])

		var err error
		if q.Lifetime, err = parseLifetime(expires, time.Now()); err != nil {
			return config.Errorf("--expires %q: %v", expires, err)
		}
		if len(q.Read) == 0 && !q.Admin && !q.Edge {
			return config.Errorf("set --read or --admin, for example --read github.com/acme")
		}

		q.By = client.Actor()
		if t, err = q.Token(time.Now()); err != nil {
			return config.Errorf("%s", artifact.PublicText(err, 400))
		}
		q.Read = t.Read

		var made api.Token
		if err := a.ask(cmd, http.MethodPost, "/v1/tokens", q, &made); err != nil {
			return err
		}
		// An older release ignores the Edge field and creates an ordinary token. Revoke that token.
		if q.Edge && !made.Edge {
			err := a.ask(cmd, http.MethodPost, "/v1/tokens/revoke", api.Revocation{Token: q.Name, By: q.By}, &made)
			return errors.Join(errors.New("this mirror is too old for edges; upgrade all its nodes first"), err)
		}
		return printSecret(cmd, out, made, secret)
	}
	return cmd
}

// newToken is the JSON output of "token add" and "token rotate".
type newToken struct {
	api.Token
	Secret string `json:"secret"`
}

func printSecret(cmd *cobra.Command, out *output, t api.Token, secret string) error {
	printUnconfirmed(cmd.ErrOrStderr(), t.Unconfirmed)
	printNodeWarnings(cmd, t.Warnings)
	if !out.asJSON {
		rights := catalog.Token{Read: t.Read, Admin: t.Admin, Edge: t.Edge, Expires: t.Expires}.Rights()
		fmt.Fprintf(cmd.ErrOrStderr(), "token %s (%s) %s. It is shown only once:\n", t.Name, t.ID, rights)
	}

	secret = t.WithKey(secret)
	return out.result(newToken{t, secret}, "%s\n", secret)
}

func tokenRotateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate NAME",
		Short: "Give a CI token a new secret",
		Long: `Give a token a new secret, and print it on standard output. Name and rights stay. The former secret
works until the overlap ends, or until it expires. If it has leaked, set --overlap 0.`,
		Example: `  T=$(modmirror token rotate ci --overlap 24h)`,
		Args:    cobra.ExactArgs(1),
	}

	a, out := adminFlags(cmd), outputFlag(cmd)
	overlap := config.Period(24 * time.Hour)
	cmd.Flags().Var(&overlap, "overlap", "time for which the former secret stays valid")
	expires := cmd.Flags().String("expires", "", "`lifetime` as for token add (default: that of the former secret)")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		t := catalog.Token{Name: args[0]}
		secret := t.NewSecret()
		q := api.Rotation{Name: t.Name, Hash: hex.EncodeToString(t.Hash[:]),
			Overlap: int64(time.Duration(overlap) / time.Second), By: client.Actor()}
		if *expires != "" {
			lifetime, err := parseLifetime(*expires, time.Now())
			if err != nil {
				return config.Errorf("--expires %q: %v", *expires, err)
			}
			q.Lifetime = &lifetime
		}

		var made api.Token
		if err := a.ask(cmd, http.MethodPost, "/v1/tokens/rotate", q, &made); err != nil {
			return err
		}

		if q.Overlap > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "the former secret works for at most %s more\n", &overlap)
		}
		return printSecret(cmd, out, made, secret)
	}
	return cmd
}

func tokenListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List tokens with their rights, expiry, creator and last use",
		Long: `List the CI tokens, or those that the flags select. A person without the admin role sees their own
tokens and sessions.`,
		Example: `  modmirror token list --expiring
  modmirror token list --person dev@example.com`,
		Args: cobra.NoArgs,
	}

	a, out := adminFlags(cmd), outputFlag(cmd)
	kind := cmd.Flags().String("kind", "",
		"`kind` of tokens: ci, personal, session or all (default ci, or all with --person)")
	person := cmd.Flags().String("person", "", "list the tokens and sessions of the person with this `name`")
	expiring := cmd.Flags().Bool("expiring", false, "list only tokens that are in use and expire within 7 days")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !slices.Contains([]string{"", "ci", "personal", "session", "all"}, *kind) {
			return config.Errorf("--kind %q: want ci, personal, session or all", *kind)
		}

		query := url.Values{"kind": {*kind}, "person": {*person}}
		if *expiring {
			query.Set("expiring", "1")
		}

		all := []api.Token{}
		err := a.ask(cmd, http.MethodGet, "/v1/tokens?"+query.Encode(), nil, &all)
		own := err != nil && *person == "" && !*expiring && isPersonWithoutRole(cmd, a)
		if own {
			err = a.ask(cmd, http.MethodGet, "/v1/me/tokens", nil, &all)
			all = slices.DeleteFunc(all, func(t api.Token) bool {
				return *kind != "" && *kind != "all" && *kind != t.Kind
			})
		}
		if err != nil {
			return err
		}

		listsOnlyCI := !own && *kind == "" && *person == ""
		if listsOnlyCI && !out.asJSON {
			defer fmt.Fprintln(cmd.ErrOrStderr(), "for the tokens of people, add --person NAME or --kind personal")
		}
		return printResult(out, all, printTokens)
	}
	return cmd
}

// isPersonWithoutRole reports whether the command uses a personal token without the admin role.
func isPersonWithoutRole(cmd *cobra.Command, a *operatorClient) bool {
	var me api.Me
	return a.ask(cmd, http.MethodGet, "/v1/me", nil, &me) == nil && me.Kind == catalog.Personal.String() && !me.Admin
}

func tokenRevokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke NAME|ID",
		Short: "Revoke a token, or all tokens of a person",
		Long: `Revoke a token, and all tokens and sessions that were made with it. Every node that is connected to
the leader refuses them within a second. The command names the nodes that do not have the
revocation yet.

When a person leaves, first disable the account at the provider. Then run this command with --person.
It lists the CI tokens that the person has made or rotated. They stay valid, because builds need them.`,
		Example: `  modmirror token revoke ci
  modmirror token revoke --person dev@example.com`,
		Args: cobra.MaximumNArgs(1),
	}

	a, out := adminFlags(cmd), outputFlag(cmd)
	person := cmd.Flags().String("person", "", "revoke all tokens and sessions of the person with this `name`")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q := api.Revocation{Token: strings.Join(args, ""), Person: *person,
			By: client.Actor()}
		if (q.Token == "") == (q.Person == "") {
			return config.Errorf("give either the name or id of a token, or --person")
		}
		if q.Person != "" {
			return revokePerson(cmd, a, q, out)
		}

		var gone api.Token
		err := a.ask(cmd, http.MethodPost, "/v1/tokens/revoke", q, &gone)
		if err != nil && isPersonWithoutRole(cmd, a) {
			err = a.ask(cmd, http.MethodPost, "/v1/me/tokens/revoke", q, &gone)
		}
		if err != nil {
			return err
		}

		fmt.Fprintf(cmd.ErrOrStderr(), "token %s (%s) is revoked\n",
			artifact.PlainText(gone.Name), artifact.PlainText(gone.ID))
		printUnconfirmed(cmd.ErrOrStderr(), gone.Unconfirmed)
		return out.result(gone, "")
	}
	return cmd
}

// revokePerson revokes all tokens of a person. It fails if there are none, because the name may be
// mistyped.
func revokePerson(cmd *cobra.Command, a *operatorClient, q api.Revocation, out *output) error {
	var gone api.PersonRevoked
	if err := a.ask(cmd, http.MethodPost, "/v1/tokens/revoke", q, &gone); err != nil {
		return err
	}
	if err := out.result(gone, ""); err != nil {
		return err
	}

	w, name := cmd.ErrOrStderr(), artifact.PlainText(gone.Person)
	printUnconfirmed(w, gone.Unconfirmed)
	if len(gone.Made) > 0 {
		fmt.Fprintf(w, "warning: %s may have the secrets of CI tokens that stay valid; rotate or revoke each:\n", name)
	}
	for _, token := range gone.Made {
		fmt.Fprintf(w, "  modmirror token rotate %[1]s --overlap 0   # or: modmirror token revoke %[1]s\n",
			artifact.PlainText(token))
	}

	if len(gone.Revoked) == 0 {
		return fmt.Errorf("%s had no tokens or sessions; check the name with modmirror token list --kind all", name)
	}
	_, err := fmt.Fprintf(w, "the tokens and sessions of %s are revoked: %d in all\n", name, len(gone.Revoked))
	return err
}

// parseLifetime converts the value of --expires to seconds. It returns 0 for "never".
func parseLifetime(s string, now time.Time) (int64, error) {
	if s == "never" {
		return 0, nil
	}

	d, err := units.ParseDuration(s)
	if date, derr := time.ParseInLocation(time.DateOnly, s, time.Local); derr == nil {
		d, err = date.AddDate(0, 0, 1).Sub(now), nil // the token is valid until the end of that day
	}

	switch {
	case err != nil:
		return 0, fmt.Errorf("%w; a date such as 2030-12-31 and never are valid, too", err)
	case d < time.Second:
		return 0, fmt.Errorf("that is in the past")
	case d > api.MaxTokenLifetime:
		return 0, fmt.Errorf("want at most 100 years, or never")
	}
	return int64(d / time.Second), nil
}

// maxListedReads is the length in bytes at which a personal token's read patterns are cut off in
// the table. JSON output is not truncated.
const maxListedReads = 60

func printTokens(w io.Writer, all []api.Token) error {
	if len(all) == 0 {
		_, err := fmt.Fprintln(w, "there are no tokens to list; modmirror token add makes one")
		return err
	}

	t := newTable(w)
	fmt.Fprintln(t, "NAME\tREADS\tEXPIRES\tLAST USED\tMADE BY\tID\tKIND")
	date := func(at time.Time, none string) string {
		if at.IsZero() {
			return none
		}
		return at.UTC().Format(time.DateOnly)
	}

	for _, v := range all {
		reads, kind := v.Read, cmp.Or(v.Kind, "ci")
		if v.Owner != "" {
			reads = shortened(reads)
			v.By = "-"
		}
		if v.Admin {
			reads = append(slices.Clip(reads), "(admin)")
		}
		if v.Edge {
			reads = append(slices.Clip(reads), "(edge)")
		}

		expires := date(v.Expires, "never")
		if v.Expired {
			expires += " (expired)"
		}
		if v.Label != "" {
			kind += ": " + v.Label
		}
		if v.Current {
			kind += " (in use)"
		}

		cells := []string{v.Name, cmp.Or(strings.Join(reads, ","), "-"), expires, date(v.Used, "-"), v.By, v.ID, kind}
		for i, cell := range cells {
			cells[i] = artifact.PlainText(cell)
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	return t.Flush()
}

// shortened truncates a long list of patterns, replacing the rest with "(N more)".
func shortened(patterns []string) []string {
	size := 0
	for i, p := range patterns {
		size += len(p) + 1
		if i > 0 && size > maxListedReads {
			return append(patterns[:i:i], fmt.Sprintf("(%d more)", len(patterns)-i))
		}
	}
	return patterns
}
