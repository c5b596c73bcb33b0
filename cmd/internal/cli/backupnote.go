package cli

import (
	"context"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
)

// noteBackup tells a node of a successful backup or drill, for its status and dashboard. An error
// does not spoil the success: the node may be stopped, or belong to another cluster.
func noteBackup(ctx context.Context, node api.Transport, note api.BackupNote) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, _ = api.NoteBackup.Call(ctx, node, note)
}

// noteDrill tells the cluster with which the backup was compared that the drill has passed.
func (r *restoreRun) noteDrill(ctx context.Context, cluster string) {
	note := api.BackupNote{Cluster: cluster, Drill: true}
	if r.node.Peer != "" {
		noteBackup(ctx, r.node, note)
		return
	}

	for _, node := range localNodes(r.opts.Dir) {
		noteBackup(ctx, &client.Client{DataDir: node.DataDir}, note)
	}
}
