package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/units"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// recovery holds the flags of "modmirror cluster recover".
type recovery struct {
	dir    string
	reason string
	show   bool
	yes    bool
	force  bool
}

func clusterRecoverCommand() *cobra.Command {
	var r recovery
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Continue from one survivor after the quorum is lost permanently",
		Long: `Make a stopped node the only voter of a new cluster. Use this only if most voters are lost
permanently. If they may return, wait: stored modules are served without a quorum.

Changes that this node never received are lost. The data directories of the other nodes cannot
rejoin.

Recover one survivor only, and start the others as new nodes. Run --show on each, and choose the
highest term, then the highest index. See docs/backup-and-recovery.md.

The command shows its plan and asks for confirmation. If it is interrupted, run it again.`,
		Example: `  modmirror cluster recover --show
  modmirror cluster recover --reason "zones eu1 and eu2 are lost"`,
		Args: cobra.NoArgs,
	}

	fs := cmd.Flags()
	fs.StringVar(&r.dir, "data-dir", "", "data `directory` of the stopped node (default "+config.DefaultDataDir+")")
	fs.StringVar(&r.reason, "reason", "", "`text` for the audit log; required")
	fs.BoolVar(&r.show, "show", false, "show the state of this survivor and change nothing")
	out := outputFlag(cmd)
	fs.BoolVar(&r.yes, "yes", false, "do not ask for confirmation")
	fs.BoolVar(&r.force, "force", false, "continue even if another service responds at the address of a lost member")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var err error
		if r.dir, err = client.StoppedDir(r.dir, stopFirst); err != nil {
			return err
		}
		return r.run(cmd.Context(), out)
	}
	return cmd
}

func (r recovery) run(ctx context.Context, out *output) error {
	if !r.show && strings.TrimSpace(r.reason) == "" {
		return config.Errorf("--reason is needed for the audit log; to inspect the node without changes, use --show")
	}
	if err := backup.HasCatalog(r.dir); err != nil {
		return err
	}

	survivor, err := replicate.OpenSurvivor(r.dir)
	if errors.Is(err, replicate.ErrLocked) {
		return client.RunningError(r.dir, stopFirst)
	}
	if err != nil {
		return err
	}
	defer survivor.Close()

	report, err := inspectSurvivor(ctx, r.dir, survivor)
	if err != nil {
		return err
	}
	if r.show && out.asJSON {
		return out.result(report, "")
	}
	if err := report.print(out); err != nil || r.show {
		return err
	}

	if len(report.Others()) == 0 && !report.Recovered.IsZero() {
		return out.result(object{"cluster": report.Cluster, "survivor": report},
			"nothing is left to do: it was recovered on %s, as cluster %s\n", report.Recovered.Format(time.RFC3339), report.Cluster)
	}
	return r.recover(ctx, survivor, report, out)
}

// recover makes the surviving node the only voter of a new cluster. If the old cluster had other
// members, it first checks that they are down, and asks for confirmation.
func (r recovery) recover(ctx context.Context, survivor *replicate.Survivor, report survivorReport, out *output) error {
	others := report.Others()
	if len(others) > 0 && report.Node.ID != "" {
		report.printPlan(out)
		if listening := listeningNodes(ctx, others); len(listening) > 0 && !r.force {
			return fmt.Errorf("cannot recover: %s still responds. If it is alive, restore the quorum instead, or stop it",
				strings.Join(listening, ", "))
		}
		if err := out.confirmUnless(r.yes, "recover"); err != nil {
			return err
		}
	}

	newCluster, err := survivor.Recover(client.AuditNow(catalog.ActionRecover, r.reason))
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "done: cluster %s continues as cluster %s, and %s is its only voter; start it with its usual settings\n",
		report.Cluster, newCluster, cluster.NameOf(report.Node))
	report.OwnSumDB.Print(out)
	if len(report.Missing) > 0 {
		fmt.Fprintf(out, "missing here, see above: %s; after its start, the node fetches them from the upstream and verifies them\n",
			units.Count(len(report.Missing), "published blob"))
	}
	return out.result(object{"cluster": newCluster, "survivor": report}, "")
}

// listeningNodes returns the nodes whose addresses accept a connection.
func listeningNodes(ctx context.Context, nodes []catalog.Peer) (listening []string) {
	var mu sync.Mutex // guards listening
	var wg sync.WaitGroup
	for _, p := range nodes {
		wg.Go(func() {
			peer.AwaitNames(ctx, p.Address)
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			if !peer.IsListening(ctx, p.Address) {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			listening = append(listening, cluster.NameOf(p)+" at "+p.Address)
		})
	}

	wg.Wait()
	return listening
}
