package server

import (
	"context"
	"time"

	"modmirror/mirror/base/task"
)

// reportPolicy passes the policy in force to [config.Origin.OnPolicy], once the node has caught up.
func (n *Node) reportPolicy(ctx context.Context) {
	origin := n.config.Origin
	if origin == nil || origin.OnPolicy == nil {
		return
	}

	for n.cluster.Raft.Sync(ctx) != nil {
		if !task.Sleep(ctx, time.Second) {
			return
		}
	}

	const latestVersion = 0
	inForce, err := n.replica.Policies.Policy(ctx, latestVersion)
	if err != nil {
		n.log.Debug("the policy of the setup directory is not compared", "err", err)
		return
	}
	origin.OnPolicy(inForce.Text)
}
