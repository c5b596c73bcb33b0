package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/replicate"
	"modmirror/sumdb/own"
)

func sumDBCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sumdb",
		Short: "Manage checksum databases",
	}

	return withSubcommands(cmd, sumDBKeyCommand(), retireCommand(), unbindCommand(), ackForkCommand())
}

func ackForkCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ack-fork DATABASE",
		Short: "Resume after a checksum database has forked",
		Long: `A checksum database that signs two conflicting histories is compromised or dishonest. The mirror
then keeps both signed tree heads as evidence and freezes the database. It serves stored modules,
but accepts no new versions from that database.

First publish the evidence (see modmirror status) and find out which history is true. Remove the
source of the other history, which the log names. Then run this command on any one node. If that
node is stopped, it must be the only voter.

The mirror continues with its committed history and skips sources that show the acknowledged tree
head. If a source extends the other history, the database is frozen again. The evidence stays in the
catalog.`,
		Example: `  modmirror sumdb ack-fork sum.golang.org`,
		Args:    cobra.ExactArgs(1),
	}

	c := client.Flags(cmd)
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cat, _, err := c.Stopped()
		if err != nil {
			return err
		}

		var evidence []byte
		if cat == nil {
			q := api.AckForkRequest{Database: args[0]}
			evidence, err = api.AckFork.Call(cmd.Context(), c, q)
		} else {
			if err := cat.Close(); err != nil {
				return err
			}
			evidence, err = ackForkIn(cmd.Context(), c.DataDir, args[0])
		}
		if err != nil {
			return err
		}

		return out.result(object{"database": args[0], "evidence": string(evidence)},
			"%s\nacknowledged: the mirror continues with its committed history; remove any source that still shows the other one\n", evidence)
	}
	return cmd
}

// ackForkIn acknowledges a checksum database fork while the mirror is stopped, by opening its data
// directory directly.
func ackForkIn(ctx context.Context, dir, database string) (evidence []byte, err error) {
	n, err := replicate.Open(ctx, replicate.Config{Dir: dir})
	if err != nil {
		return nil, fmt.Errorf("--data-dir %s: %w", dir, err)
	}
	evidence, err = server.AckFork(ctx, n, database)
	if errors.Is(err, artifact.ErrUnavailable) {
		err = fmt.Errorf("%w; this node has a cluster with other voters: start it, and run the command again", err)
	}
	return evidence, errors.Join(err, n.Close())
}

func sumDBKeyCommand() *cobra.Command {
	var cluster string
	cmd := &cobra.Command{
		Use:   "key NAME FILE",
		Short: "Create a signing key for the private checksum database",
		Long: `Write a new signing key to FILE, and print the GOSUMDB value for clients. With that value, the go
command verifies public and private modules against this mirror's private checksum database.

NAME is host[/path] in a domain of yours. It needs no DNS record. Never use a name twice: clients
remember its history. FILE must not exist. No mirror has to run.

A key signs for one cluster only. Without --cluster, that is the first cluster that uses the key
within a day, and its nodes must be able to write FILE.`,
		Example: `  modmirror sumdb key sum.example.com sumdb.key
  modmirror serve --own-sumdb-key-file sumdb.key`,
		Args: cobra.ExactArgs(2),
	}

	out := outputFlag(cmd)
	cmd.Flags().StringVar(&cluster, "cluster", "",
		"`id` of the cluster, from modmirror status; needed if nodes cannot write FILE")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if args[1] == "" || args[1] == "-" {
			return config.Errorf("FILE must name a file: the signing key is never printed")
		}
		if cmd.Flags().Changed("cluster") && cluster == "" {
			return config.Errorf("--cluster is empty: copy the id from modmirror status")
		}

		key, err := own.CreateKey(args[0], args[1], cluster)
		switch {
		case errors.Is(err, fs.ErrExist):
			return fmt.Errorf("%s exists, and a key is never overwritten: choose another file", args[1])
		case errors.As(err, new(*fs.PathError)):
			return client.WithSudoHint(err)
		case err != nil:
			return config.Errorf("%v", err)
		}

		result := object{"name": key.Name, "file": key.File, "gosumdb": key.Verifier}
		if err := out.result(result, "%s\n", key.Verifier); err != nil {
			return err
		}

		when := ""
		if cluster == "" {
			when = " within a day"
		}
		_, err = fmt.Fprintf(cmd.ErrOrStderr(), `
The signing key is in %s. Keep it secret. Backups do not contain it.
1. Copy it to each voter, outside the data directory. The mirror's user should own it and its directory.
2. On these nodes, set own-sumdb-key-file%s, and reload. Under systemd, a new directory needs a restart.
3. When modmirror status shows %s as active, run on each client:
     go env -w GOSUMDB=%s
   Then remove only the modules that this mirror serves from GOPRIVATE, GONOPROXY and GONOSUMDB.
   modmirror login does both.
`, key.File, when, key.Name, key.Verifier)
		return err
	}
	return cmd
}

func retireCommand() *cobra.Command {
	var yes bool
	var req api.RetireRequest
	cmd := &cobra.Command{
		Use:   "retire NAME",
		Short: "Permanently stop signing under a name of the private checksum database",
		Long: `The name gets no further tree heads, and cannot be used again. Its clients still verify the versions
of its last head. For newer versions they get an error with the new GOSUMDB value.

First add a key with another name, and move the clients to it. modmirror status on each node counts
the lookups of each name. Then run this command on any one running node.`,
		Example: `  modmirror sumdb retire sum.example.com`,
		Args:    cobra.ExactArgs(1),
	}

	node := client.Flags(cmd)
	out := outputFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&req.Force, "force", false, "also retire the only active name")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		req.Name = args[0]
		req.By = client.Actor()
		req.DryRun = true
		plan, err := api.Retire.Call(cmd.Context(), node, req)
		if err != nil {
			return err
		}

		result := object{"name": req.Name, "records": plan.Name.Signed, "next": plan.Next}
		if plan.Name.State == own.Retired {
			return out.result(result, "%s is retired already\n", req.Name)
		}

		fmt.Fprintf(out, "%s stops permanently at %s. This node has served %s for it since its start.\n",
			req.Name, units.Count(plan.Name.Signed, "record"), units.Count(plan.Name.Lookups, "lookup"))
		if plan.Next != "" {
			fmt.Fprintf(out, "For newer versions, its clients must run: go env -w GOSUMDB=%s\n", plan.Next)
		} else {
			fmt.Fprintln(out, "No other name is active. Its clients get no newer versions until they change GOSUMDB.")
		}
		if err := out.confirmUnless(yes, "retire"); err != nil {
			return err
		}

		req.DryRun = false
		if _, err := api.Retire.Call(cmd.Context(), node, req); err != nil {
			return err
		}
		return out.result(result, "%s is retired; remove its key from --own-sumdb-key-file on every node\n", req.Name)
	}
	return cmd
}

func unbindCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "unbind",
		Short: "Keep signing checksums after the bucket or the records in it are lost",
		Long: `With --own-sumdb-bucket, the private checksum database signs only what is in its bucket. If that
bucket is lost permanently, or has lost the records, this command lets signing continue under the
same GOSUMDB. Nodes with --own-sumdb-bucket then write all records to their current --bucket.

The bucket also keeps two clusters from signing under one name. So make sure that no restored or
recovered copy of this cluster runs or has run. Then run the command on any one running node.`,
		Example: `  modmirror sumdb unbind`,
		Args:    cobra.NoArgs,
	}

	node := client.Flags(cmd)
	out := outputFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		req := api.UnbindRequest{By: client.Actor(), DryRun: true}
		names, err := api.Unbind.Call(cmd.Context(), node, req)
		if err != nil {
			return err
		}
		if len(names) == 0 {
			return out.result(object{"names": names}, "nothing is left to do: no name depends on a bucket\n")
		}

		for _, n := range names {
			fmt.Fprintf(out, "%s stops relying on its records in %s. If another cluster has signed under this name, its clients get a security error.\n",
				n.Name, n.Bucket)
			if n.Inherited {
				fmt.Fprintf(out, "! %s is from before a restore: it continues only if --bucket has its newer records, or if its witnesses confirm it\n",
					n.Name)
			}
		}
		if err := out.confirmUnless(yes, "unbind"); err != nil {
			return err
		}

		req.DryRun = false
		if names, err = api.Unbind.Call(cmd.Context(), node, req); err != nil {
			return err
		}
		return out.result(object{"names": names}, "done; modmirror status shows when signing has resumed\n")
	}
	return cmd
}
