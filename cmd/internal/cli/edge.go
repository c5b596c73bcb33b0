package cli

import (
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/remote/edge"
)

// edgeFlags is the subset of the "serve" flags that is shown by "modmirror edge --help".
var edgeFlags = map[string]bool{
	"config": true, "listen": true, "data-dir": true, "sumdb": true, "cache-size": true, "offline-tokens": true,
	"listen-cert": true, "listen-key": true, "path-prefix": true, "require-login": true, "trusted-proxies": true,
	"keep-all": true, "follow-limit": true, "log-format": true, "log-level": true,
	"otlp-endpoint": true, "otlp-header-file": true,
}

func edgeCommand(build config.Build) *cobra.Command {
	node := config.Node{Build: build}
	var tokenFile string
	cmd := &cobra.Command{
		Use:   "edge [URL]",
		Short: "Run an edge cache that enforces the policy of another mirror",
		Long: `Run an edge: a cache for an office or a CI cluster in front of the primary mirror at URL.
Clients change only GOPROXY. The edge verifies every file itself, enforces the primary mirror's
tokens, policy and removals, and serves its stored modules while the primary mirror is down.

With --cache-size, it keeps the zips that its clients have used recently. With --keep-all, it copies
all modules of the primary mirror in advance, and can be a cluster.

Create its token at the primary mirror with modmirror token add NAME --edge. Add --read for the
private modules that the edge may store.

This is modmirror serve --edge URL --edge-token-file FILE, and it also takes the flags of serve for
caching, limits and shutdown. See docs/remote-sites.md.`,
		Example: `  modmirror edge https://goproxy.example.com --token-file edge-token --cache-size 20GB --listen :3000`,
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				node.Edge.URL = args[0]
			}
			if node.Edge.URL == "" {
				return config.Errorf("name the primary mirror, as in: modmirror edge https://goproxy.example.com")
			}

			// Let --token-file override edge-token-file only if it was given on the command line.
			// MODMIRROR_TOKEN_FILE in the environment may be meant for other commands.
			if node.Edge.TokenFile == "" || config.Source(cmd.Flag("token-file")) == config.FromFlag {
				node.Edge.TokenFile = tokenFile
			}
			if node.Edge.TokenFile == "" {
				return config.Errorf("--token-file is needed: run modmirror token add NAME --edge at the primary mirror, and save its token")
			}

			return runServe(cmd.Context(), cmd, &node)
		},
	}

	cmd.Flags().StringVar(&tokenFile, "token-file", "",
		"`file` with the token from modmirror token add --edge; read again when it changes")
	node.Flags(cmd.Flags())
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = !edgeFlags[f.Name] && f.Name != "token-file" })
	config.Ungroup(cmd.Flag("cache-size")) // serve lists it with the bucket
	return cmd
}

// printCentre prints the state of an edge's connection to its centre, the mirror that it caches.
func (sc screen) printCentre(st *edge.Status, row rowFunc) {
	if st == nil {
		return
	}

	state, contact := "its rules are in force", "never responded"
	switch {
	case st.Revoked:
		state = "it REFUSES the token"
	case !st.Current:
		state = "its last known rules are in force"
	}
	if !st.Contact.IsZero() {
		contact = "responded " + time.Since(st.Contact).Round(time.Second).String() + " ago"
	}

	label := "centre" // scripts rely on this label
	if sc.wraps {
		label = "primary"
	}

	row(label, "%s: %s; %s", printable.Text(st.Centre), state, contact)
	if st.Name != "" {
		row("", "as %s, with %s to send", printable.Text(st.Name), units.Count(st.Unsent, "ledger row"))
	}
	if st.Error != "" {
		row("", "%s", printable.Text(st.Error))
	}
}
