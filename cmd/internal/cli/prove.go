package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/replicate"
	"modmirror/sumdb"
)

func proveCommand() *cobra.Command {
	var databases []string
	cmd := &cobra.Command{
		Use:   "prove MODULE@VERSION",
		Short: "Verify a stored version against the checksum database",
		Long: `Print the evidence for a stored version: its checksum database record, a signed tree head, and the
inclusion proof. Then verify the evidence with the public key of --sumdb alone, without trusting the
mirror or the network.

If the mirror has a private checksum database, the command also prints the record, proof, signed
head and checkpoint from there. To pin its key, give --sumdb the clients' GOSUMDB. Without that
database, a private version gets only the unsigned root of the cluster's log of private versions.

If --sumdb is on the command line, the command fails unless one of its keys vouches for the version.`,
		Example: `  modmirror prove golang.org/x/mod@v0.20.0
  modmirror prove git.example.com/lib@v1.2.0 --sumdb "$(go env GOSUMDB)"`,
		Args: cobra.ExactArgs(1),
	}

	target := client.TargetFlags(cmd)
	cmd.Flag("data-dir").Usage = "data `directory` of a running or stopped node on this machine"
	cmd.Flags().StringSliceVar(&databases, "sumdb", []string{"sum.golang.org"},
		"trusted checksum `databases`: NAME or NAME+HASH+KEY")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		pinned := config.Source(cmd.Flag("sumdb")) == config.FromFlag
		m, err := parseModuleVersion(args[0])
		if err != nil {
			return err
		}
		keys, err := pinnedKeys(databases)
		if err != nil {
			return err
		}

		proof, err := loadProof(cmd, target, m)
		if err != nil {
			return err
		}

		verdict, err := proof.Verify(m, keys, pinned)
		if err != nil {
			return fmt.Errorf("NOT PROVEN: %w", err)
		}
		return out.report(verdict)
	}
	return cmd
}

// loadProof reads the proof for m from the data directory if the flags select a stopped node.
// Otherwise it asks a running node.
func loadProof(cmd *cobra.Command, target *client.Target, m module.Version) (sumdb.Proof, error) {
	dir := target.Server.DataDir
	dirOnCommandLine := config.Source(cmd.Flag("data-dir")) == config.FromFlag
	preferDir := dirOnCommandLine || target.Server.URL == ""
	if dir != "" && target.Node.Peer == "" && preferDir {
		proof, err := proofFromDir(cmd.Context(), dir, m)
		if !errors.Is(err, replicate.ErrLocked) {
			return proof, err
		}
		// A running node has locked the directory, so ask that node instead.
	}

	if _, _, err := target.Locate(); err != nil {
		return sumdb.Proof{}, err
	}
	return proofFromNode(cmd.Context(), target, m)
}

func parseModuleVersion(s string) (module.Version, error) {
	path, v, ok := strings.Cut(s, "@")
	if !ok {
		return module.Version{}, config.Errorf("%q is not MODULE@VERSION", s)
	}
	if err := module.Check(path, v); err != nil {
		return module.Version{}, config.Errorf("%v", err)
	}
	return module.Version{Path: path, Version: v}, nil
}

func pinnedKeys(databases []string) ([]note.Verifier, error) {
	specs, err := config.ParseDatabases(databases)
	if err != nil {
		return nil, err
	}

	var keys []note.Verifier
	for _, spec := range specs {
		key, err := note.NewVerifier(spec.Key)
		if err != nil {
			return nil, config.Errorf("--sumdb %s: %v", spec.Name, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func proofFromNode(ctx context.Context, target *client.Target, m module.Version) (sumdb.Proof, error) {
	path, err := module.EscapePath(m.Path)
	if err != nil {
		return sumdb.Proof{}, err
	}
	v, err := module.EscapeVersion(m.Version)
	if err != nil {
		return sumdb.Proof{}, err
	}

	data, err := target.Get(ctx, "/prove/"+path+"@"+v)
	if err != nil {
		return sumdb.Proof{}, err
	}
	return sumdb.ParseProof(data)
}

func proofFromDir(ctx context.Context, dir string, m module.Version) (sumdb.Proof, error) {
	c, err := client.OpenCatalog(dir)
	if err != nil {
		return sumdb.Proof{}, err
	}
	defer c.Close()
	return sumdb.FullProofOf(ctx, c, c.Own(), m)
}
