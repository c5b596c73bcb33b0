package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/task"
	"modmirror/replicate/backup"
)

// drill tests the backup against the cluster at --peer, or else against the nodes on this machine.
// With --peer, that cluster must respond, and the newest backup must be its own.
func (r *restoreRun) drill(ctx context.Context) (backup.DrillReport, error) {
	if r.node.Peer == "" {
		r.opts.Running = func(ctx context.Context) ([]backup.Running, error) { return runningClusters(ctx, r.opts.Dir) }
		return r.testBackup(ctx)
	}

	running, err := queryPeer(ctx, r.node)
	if err != nil {
		return backup.DrillReport{}, fmt.Errorf("cannot compare the backup with the running cluster: %w", err)
	}
	r.opts.Running = func(context.Context) ([]backup.Running, error) { return []backup.Running{running}, nil }

	report, err := r.testBackup(ctx)
	isNewest := r.opts.At.IsZero() && r.opts.Generation == ""
	if err == nil && isNewest && !report.Current {
		err = fmt.Errorf("%s is the backup of cluster %s, but %s runs cluster %s; back that up to a new directory or prefix",
			r.opts.From, report.Restore.Manifest.Point.Cluster, r.node.Peer, running.Cluster)
	}
	return report, err
}

// peerRetryTime is how long a drill retries an unreachable --peer. A Kubernetes NetworkPolicy may
// admit a new pod only after some seconds.
const peerRetryTime = 10 * time.Second

func queryPeer(ctx context.Context, node *client.Client) (backup.Running, error) {
	deadline := time.Now().Add(peerRetryTime)
	for {
		running, err := queryCluster(ctx, node)
		mayRetry := errors.Is(err, client.ErrNoNode) && time.Now().Before(deadline)
		if !mayRetry || !task.Sleep(ctx, time.Second) {
			return running, err
		}
	}
}
