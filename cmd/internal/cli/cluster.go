package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

func clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show the cluster and manage its members",
		Long: `Show the cluster and manage its members. Status, members and audit also work with the admin role.
Changes of members need the cluster token. Recover and reset work on the data directory of a stopped
node.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	cmd.AddCommand(clusterAuditCommand(), clusterLocalCommand())
	cmd.AddCommand(clusterStatusCommand(), clusterMembersCommand(), clusterTokenCommand(),
		clusterTransferCommand(), clusterShrinkCommand(), clusterResetCommand(), clusterRecoverCommand(),
		clusterChangeCommand("promote", "Make a member a voter",
			`Make a member a voter. It must have all committed data. The leader promotes members automatically
until there are --voters of them. Use this command to choose a member or to exceed that number.`),
		clusterChangeCommand("demote", "Make a voter a nonvoter",
			`Make a voter a nonvoter. It still receives and serves everything, and stays a nonvoter until an
operator promotes it. If fewer than --voters remain, the leader promotes another member.`),
		clusterChangeCommand("remove", "Remove a member permanently",
			`Remove a member permanently, for example after its disk is lost. To use its data directory again,
run modmirror cluster reset --keep-blobs there. The command refuses while a remaining voter lacks
committed data, because the member might have the only copy.`))
	return cmd
}

func clusterStatusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show zones and members with role, lag, disk and version",
		Long: `Show the cluster as one node sees it. A dash means that a value is unknown. The exit code is 1 if
there is a problem, such as an unreachable member.`,
		Args: cobra.NoArgs,
	}

	a, out := adminFlags(cmd), outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var v cluster.View
		err := a.ask(cmd, http.MethodGet, "/v1/cluster", nil, &v)
		if err != nil {
			return err
		}

		err = printResult(out, v, func(w io.Writer, v cluster.View) error { return ClusterView{v}.Print(w) })
		if err == nil && len(v.Problems) > 0 {
			return fmt.Errorf("the cluster has %s", artifact.Count(len(v.Problems), "problem"))
		}
		return err
	}
	return cmd
}

func clusterMembersCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "members", Short: "List the members with their ids and addresses", Args: cobra.NoArgs}
	a, out := adminFlags(cmd), outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var v cluster.View
		err := a.ask(cmd, http.MethodGet, "/v1/cluster", nil, &v)
		if err != nil {
			return err
		}
		return printResult(out, v.Nodes, printMembers)
	}
	return cmd
}

// clusterChangeCommand builds the "promote", "demote" or "remove" subcommand, depending on verb.
func clusterChangeCommand(verb, short, long string) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{Use: verb + " NODE", Short: short, Long: long + `

The command shows the effect on the quorum and asks for confirmation. NODE is a name, an id, or the
first four or more characters of an id.`, Args: cobra.ExactArgs(1)}
	c, out := client.Flags(cmd), outputFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		v, err := c.View(cmd.Context())
		if err != nil {
			return err
		}

		m, err := client.FindMember(v, args[0])
		if err != nil {
			return err
		}

		ch := changeOf(v, verb, m)
		ch.print(out)
		if err := ch.refusal(); err != nil {
			return err
		}

		if !yes {
			if err := confirm(cmd.InOrStdin(), out, verb); err != nil {
				return err
			}
		}

		q := api.MemberChange{Verb: verb, ID: m.ID}
		if err := c.Ask(cmd.Context(), http.MethodPost, "/v1/members", q, nil); err != nil {
			return err
		}
		done := object{"change": verb, "id": m.ID, "name": m.Name, "voters": ch.after.Voters, "alive": ch.after.Alive}
		return out.result(done, "done: %s\n", ch.after)
	}
	return cmd
}

func clusterTransferCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "transfer [NODE]",
		Short: "Transfer the leadership to another voter",
		Long: `Transfer the leadership to NODE, or to the most up-to-date voter. Clients are not affected. For the
next 30 minutes, --leader-priority does not move the leadership.`,
		Args: cobra.MaximumNArgs(1),
	}

	c, out := client.Flags(cmd), outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		v, err := c.View(cmd.Context())
		if err != nil {
			return err
		}

		id := ""
		if len(args) == 1 {
			m, err := client.FindMember(v, args[0])
			if err != nil {
				return err
			}
			if !m.Voter {
				return fmt.Errorf("%s is not a voter, so it cannot lead", m.Name)
			}
			id = m.ID
		}

		q := api.MemberChange{Verb: "transfer", ID: id}
		if err := c.Ask(cmd.Context(), http.MethodPost, "/v1/members", q, nil); err != nil {
			return err
		}
		return out.result(object{"change": "transfer", "id": id}, "done: the leadership is transferred\n")
	}
	return cmd
}

func clusterTokenCommand() *cobra.Command {
	var fresh bool
	c := &client.Client{}
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Print the cluster token, or create one",
		Long: `Print the cluster token of the node on this machine, or create one with --new. The token allows
joining and administering the cluster. Give it to other nodes in a file with mode 0600
(--cluster-token-file).`,
		Example: `  (umask 077; modmirror cluster token --new > cluster-token)`,
		Args:    cobra.NoArgs,
	}

	out := outputFlag(cmd)
	cmd.Flags().BoolVar(&fresh, "new", false, "create a token for a new cluster")
	client.DataDirFlag(cmd.Flags(), &c.DataDir)
	cmd.Flags().StringVar(&c.TokenFile, "cluster-token-file", "", "check and print the token in this `file`")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		token := peer.NewToken()
		if !fresh {
			if err := c.Locate(); err != nil {
				return fmt.Errorf("%w; --new makes a token for a new cluster", err)
			}
			if !c.TLS.IsZero() {
				return fmt.Errorf("the node in %s has no cluster token: it has certificates (--peer-cert)", c.DataDir)
			}
			var err error
			if token, err = c.Token(); err != nil {
				return err
			}
		}
		return out.result(object{"token": token.String()}, "%s\n", token)
	}
	return cmd
}

func clusterAuditCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log",
		Long: `Show who performed sensitive operations, such as a restore or a recovery, with time and reason.
Every node keeps the last 1000 entries. To read a stopped node, set --data-dir.`,
		Args: cobra.NoArgs,
	}

	target, out := client.TargetFlags(cmd), outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		all, err := readAudits(cmd, target)
		if err != nil {
			return err
		}
		return printResult(out, all, printAudits)
	}
	return cmd
}

// readAudits reads the audit log of a running or stopped node.
func readAudits(cmd *cobra.Command, target *client.Target) (all []catalog.Audit, err error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), client.Timeout)
	defer cancel()

	remote, err := target.UsesServer()
	if err != nil {
		return nil, err
	}

	if !remote {
		cat, _, err := target.Node.Stopped()
		if err != nil {
			return nil, err
		}
		if cat != nil {
			defer cat.Close()
			all, err = cat.Audits(ctx)
			return append([]catalog.Audit{}, all...), err
		}
	}

	err = target.Ask(ctx, http.MethodGet, "/v1/audit", nil, &all)
	return all, err
}

func printAudits(w io.Writer, all []catalog.Audit) error {
	if len(all) == 0 {
		_, err := fmt.Fprintln(w, "the audit log is empty")
		return err
	}

	for _, a := range all {
		if _, err := fmt.Fprintf(w, "%d  %s  %s  %s: %s\n", a.Number, a.Time.UTC().Format(time.RFC3339),
			artifact.PlainText(a.Actor), artifact.PlainText(a.Action), artifact.PlainText(a.Reason)); err != nil {
			return err
		}
	}
	return nil
}
