package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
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
	fs.BoolVar(&r.force, "force", false, "continue even if another service answers at the address of a lost member")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var err error
		if r.dir, err = client.StoppedDir(r.dir, stopFirst); err != nil {
			return err
		}
		return r.run(cmd.Context(), cmd.InOrStdin(), out)
	}
	return cmd
}

func (r recovery) run(ctx context.Context, in io.Reader, out *output) error {
	if !r.show && strings.TrimSpace(r.reason) == "" {
		return config.Errorf("--reason is needed for the audit log; to inspect the node without changes, use --show")
	}
	if err := backup.HasCatalog(r.dir); err != nil {
		return err
	}

	v, err := replicate.OpenSurvivor(r.dir)
	if errors.Is(err, replicate.ErrLocked) {
		return client.RunningError(r.dir, stopFirst)
	}
	if err != nil {
		return err
	}
	defer v.Close()

	rem, err := inspectSurvivor(ctx, r.dir, v)
	if err != nil {
		return err
	}
	if r.show && out.asJSON {
		return out.result(rem, "")
	}
	if err := rem.print(out); err != nil || r.show {
		return err
	}

	if len(rem.Others()) == 0 && !rem.Recovered.IsZero() {
		return out.result(object{"cluster": rem.Cluster, "survivor": rem},
			"nothing is left to do: it was recovered on %s, as cluster %s\n", rem.Recovered.Format(time.RFC3339), rem.Cluster)
	}
	return r.recover(ctx, v, rem, in, out)
}

func (r recovery) recover(ctx context.Context, v *replicate.Survivor, rem survivorReport,
	in io.Reader, out *output) error {
	others := rem.Others()
	if len(others) > 0 && rem.Node.ID != "" {
		rem.printPlan(out)
		if there := listeningNodes(ctx, others); len(there) > 0 && !r.force {
			return fmt.Errorf("cannot recover: %s still answers. If it is alive, restore the quorum instead, or stop it. If another service uses that address, add --force",
				strings.Join(there, ", "))
		}
		if !r.yes {
			if err := confirm(in, out, "recover"); err != nil {
				return err
			}
		}
	}

	now, err := v.Recover(client.AuditNow("recover", r.reason))
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "done: cluster %s continues as cluster %s, and %s is its only voter; start it with its usual settings\n",
		rem.Cluster, now, cluster.NameOf(rem.Node))
	rem.OwnSumDB.Print(out)
	if len(rem.Missing) > 0 {
		fmt.Fprintf(out, "missing here, see above: %s; after its start, the node fetches them from the upstream and verifies them\n",
			artifact.Count(len(rem.Missing), "published blob"))
	}
	return out.result(object{"cluster": now, "survivor": rem}, "")
}

// survivorReport is the state of a surviving node, with the blobs that it lacks.
type survivorReport struct {
	replicate.Remains
	Blobs   int           `json:"blobs"`   // number of published blobs
	Missing []missingBlob `json:"missing"` // published blobs that this node lacks

	InBucket int `json:"inBucket,omitempty"` // number of zips kept only in the bucket (--cache-size)

	OwnSumDB backup.Inherited `json:"ownSumDB,omitempty"`
	Bucket   string           `json:"bucket,omitempty"` // address of the cluster's continuous backup
}

type missingBlob struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Kind    string `json:"kind"`
	Digest  string `json:"digest"`
	Size    int64  `json:"size"`
}

// inspectSurvivor reads the state of a stopped node and finds the blobs that it lacks. It checks
// blobs only by name and size. Use fsck to verify their contents.
func inspectSurvivor(ctx context.Context, dir string, v *replicate.Survivor) (rem survivorReport, err error) {
	if rem.Remains, err = v.Remains(); err != nil {
		return rem, err
	}
	if rem.OwnSumDB, err = backup.InheritedFrom(ctx, v.Own()); err != nil {
		return rem, err
	}
	if rem.Bucket, err = v.BucketAddress(ctx); err != nil {
		return rem, err
	}

	store, err := store.OpenReadOnly(dir)
	if err != nil {
		return rem, err
	}
	defer store.Close()

	// Count the blobs in the unproven/ directory as present, because the node moves them into the
	// store when it next starts.
	unproven, err := store.Unproven()
	if err != nil {
		return rem, err
	}
	pending := map[artifact.Ref]bool{}
	for _, f := range unproven {
		for ref := range f.Blobs {
			pending[ref] = true
		}
	}

	placed, err := backup.PlacedIn(ctx, v.Reader, store)
	if err != nil {
		return rem, err
	}

	rem.Missing = []missingBlob{}
	seen := map[artifact.Digest]bool{}
	err = v.All(ctx, func(m artifact.Manifest) error {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			ref := m.Ref(k)
			if ref.IsZero() || !k.IsBlob(ref.Size) || seen[ref.Digest] {
				continue
			}
			seen[ref.Digest] = true
			switch {
			case store.Has(ref) || pending[ref]:
			case placed.MayLack(ctx, m, k):
				rem.InBucket++
			default:
				rem.Missing = append(rem.Missing,
					missingBlob{m.Module.Path, m.Module.Version, k.String(), ref.Digest.String(), ref.Size})
			}
		}
		return nil
	})
	rem.Blobs = len(seen)
	return rem, err
}

// maxListedBlobs is the maximum number of missing blobs listed in the text output.
const maxListedBlobs = 20

func (r survivorReport) print(w io.Writer) error {
	fmt.Fprintf(w, "%s\n", describeMember(r.Node, r.Node.ID))
	fmt.Fprintf(w, "  cluster     %s\n", r.Cluster)
	fmt.Fprintf(w, "  last entry  term %d, index %d\n", r.Term, r.Index)
	fmt.Fprintf(w, "  catalog     up to index %d, with %s, root %v\n",
		r.Applied, artifact.Count(r.Seq, "change"), r.Root)
	if n := r.Index - r.Applied; n > 0 {
		fmt.Fprintf(w, "  behind it   %s with %s: they may be uncommitted; recovery keeps them\n",
			artifact.Count(n, "entry"), artifact.Count(len(r.Tail), "publication"))
	}

	fmt.Fprintf(w, "  blobs       %d of %d are here\n", r.Blobs-len(r.Missing)-r.InBucket, r.Blobs)
	if r.InBucket > 0 {
		fmt.Fprintf(w, "    in the bucket only: %s; keep --bucket\n", artifact.Count(r.InBucket, "zip"))
	}
	for i, b := range r.Missing {
		if i == maxListedBlobs {
			fmt.Fprintf(w, "    and %d more: --show --json names them all\n", len(r.Missing)-i)
			break
		}
		fmt.Fprintf(w, "    missing: %s@%s %s, %s\n", b.Module, b.Version, b.Kind, disk.Size(b.Size))
	}

	fmt.Fprintln(w, "  members")
	var err error
	for _, p := range r.Members {
		_, err = fmt.Fprintf(w, "    %s\n", describeMember(p, r.Node.ID))
	}
	return err
}

// describeMember formats a cluster member, using only the information stored in the catalog.
func describeMember(p catalog.Peer, self string) string {
	if p.ID == "" {
		return "a node that is not a member"
	}

	what := "nonvoter"
	if p.Voter {
		what = "voter"
	}
	if p.ID == self {
		what += ", this node"
	}
	return fmt.Sprintf("%s (%s), %s, %s",
		cluster.NameOf(p), cluster.ShortID(p.ID), cmp.Or(p.Address, "no address"), what)
}

func (r survivorReport) printPlan(w io.Writer) {
	var names []string
	for _, p := range r.Others() {
		names = append(names, cluster.NameOf(p))
	}

	fmt.Fprintf(w, `recover
  now    this node keeps its data and becomes the only voter of a new cluster
  gone   %s: never start them with their old data again: they would form a second cluster
  lost   committed changes that this node never received
`, strings.Join(names, ", "))

	for _, n := range r.OwnSumDB {
		if n.Bucket != "" {
			fmt.Fprintf(w, "  keeps  the own checksum database %s, if this node starts with its key and --bucket %s\n",
				n.Name, n.Bucket)
			continue
		}
		fmt.Fprintf(w, "  ends   the own checksum database %s, unless witnesses confirm its last head: every client then needs a new GOSUMDB\n",
			n.Name)
	}

	backup.PrintLiveBucket(w, r.Bucket)
	if voters := r.voters(); voters < 3 {
		fmt.Fprintf(w, "  note   there are only %d voters: without the other one, a survivor cannot know what was committed\n",
			voters)
	}
}

func (r survivorReport) voters() (n int) {
	for _, p := range r.Members {
		if p.Voter {
			n++
		}
	}
	return n
}

// listeningNodes returns the nodes whose addresses accept a connection.
func listeningNodes(ctx context.Context, nodes []catalog.Peer) (there []string) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	var mu sync.Mutex // guards the result
	var wg sync.WaitGroup
	for _, p := range nodes {
		wg.Go(func() {
			var d net.Dialer
			conn, err := d.DialContext(ctx, "tcp", p.Address)
			if err != nil {
				return
			}
			_ = conn.Close()

			mu.Lock()
			defer mu.Unlock()
			there = append(there, cluster.NameOf(p)+" at "+p.Address)
		})
	}

	wg.Wait()
	return there
}
