package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store"
	"modmirror/mirror/web/usage"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// reset holds the flags of "modmirror cluster reset".
type reset struct {
	dir       string
	keepBlobs bool
	yes       bool
	force     bool
}

func clusterResetCommand() *cobra.Command {
	var r reset
	cmd := &cobra.Command{
		Use:   "reset --keep-blobs",
		Short: "Turn a stopped member into a new node that keeps its blobs",
		Long: `Turn a stopped member into a new node, for example after its Raft log or catalog is damaged. The
command moves node.json, the log and the catalog aside, and deletes nothing. At the next start, the
node receives the catalog from its cluster, verifies its blobs, and copies only missing ones.

Other nodes must have the cluster's data. If that cluster still lists the old node, run modmirror
cluster remove for it before the start. A restored or recovered cluster does not list it.

The command shows its plan and asks for confirmation. If it is interrupted, run it again.`,
		Args: cobra.NoArgs,
	}

	fs := cmd.Flags()
	fs.StringVar(&r.dir, "data-dir", "", "data `directory` of the stopped node (default "+config.DefaultDataDir+")")
	fs.BoolVar(&r.keepBlobs, "keep-blobs", false, "keep blobs and tiles; required")
	fs.BoolVar(&r.yes, "yes", false, "do not ask for confirmation")
	fs.BoolVar(&r.force, "force", false, "continue even if this node is the only member; the mirror loses its catalog")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var err error
		if r.dir, err = client.StoppedDir(r.dir, stopFirst); err != nil {
			return err
		}
		return r.run(cmd.Context(), out)
	}
	return cmd
}

func (r reset) run(ctx context.Context, out *output) error {
	if !r.keepBlobs {
		return config.Errorf("--keep-blobs is needed; to keep nothing, move the data directory away instead")
	}
	if _, err := os.Stat(r.dir); err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}

	name := "OLD"
	if id, err := replicate.Identify(r.dir); err == nil {
		name = cluster.ShortID(id.Node)
	}
	blobSummary, err := summarizeBlobs(r.dir)
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "%s becomes the directory of a new node. Kept: %s, and the tiles. Moved aside: node.json, raft, catalog.db.\n",
		r.dir, blobSummary)
	fmt.Fprintln(out, "Another node must have the cluster's data: a member, or a restored or recovered node.")
	printResetLoss(ctx, out, r.dir)
	if err := out.confirmUnless(r.yes, "reset"); err != nil {
		return err
	}

	cursors, err := tileCursors(r.dir)
	if err != nil {
		return err
	}
	// The new node must not report the old cluster's backups to the cluster that it joins.
	movedTo, err := replicate.Reset(r.dir, r.force, append(cursors, usage.FileName)...)
	switch {
	case errors.Is(err, replicate.ErrLocked):
		return client.RunningError(r.dir, stopFirst)
	case errors.Is(err, replicate.ErrAlone):
		return fmt.Errorf("--data-dir %s: %w: restore it from a backup; --force discards the catalog", r.dir, err)
	case err != nil:
		return fmt.Errorf("--data-dir %s: %w", r.dir, err)
	}

	return out.result(object{"dataDir": r.dir, "movedTo": movedTo, "oldNode": name}, `done: the old node is in %s
next, after a restore or recovery on another node:
  start that node, and then this one with its usual settings
next, if the cluster runs, and modmirror cluster members still lists %s:
  on another node: modmirror cluster remove %[2]s    (not if this was a copy, and the original still runs)
  then start this node with its usual settings
if this node may have uploads that the cluster lacks, keep that directory, and copy them before this node starts:
  modmirror import %[3]s --peer NODE    (a running node of the cluster)
`, movedTo, name, printable.Shell(movedTo))
}

// summarizeBlobs formats the number and size of the blobs in a data directory.
func summarizeBlobs(dir string) (string, error) {
	s, err := store.OpenReadOnly(dir)
	if err != nil {
		return "", err
	}
	defer s.Close()

	count, bytes := 0, int64(0)
	for ref, err := range s.All() {
		if err == nil { // skip stray files; reporting them is left to fsck
			count++
			bytes += ref.Size
		}
	}
	return fmt.Sprintf("%d blobs of %s", count, disk.Size(bytes)), nil
}

// tileCursors returns the paths of the .cursor files, relative to dir. Each checksum database has
// such a file, which records the position in the catalog up to which its tiles are stored. That
// position refers to the old catalog, so the new node must start without these files.
func tileCursors(dir string) (names []string, err error) {
	err = filepath.WalkDir(filepath.Join(dir, "sumdb"), func(path string, d fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case d.IsDir() && d.Name() == "tile":
			return fs.SkipDir
		case !d.IsDir() && d.Name() == ".cursor":
			names = append(names, strings.TrimPrefix(path, filepath.Clean(dir)+string(filepath.Separator)))
		}
		return nil
	})
	return names, err
}
