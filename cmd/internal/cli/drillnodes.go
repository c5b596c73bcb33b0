package cli

import (
	"context"
	"net/http"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate/backup"
)

// runningClusters describes the clusters of the nodes running on this machine, so that "restore
// --check" can compare a backup with them. Nodes that this user cannot query are skipped, and the
// caller reports it if none remain.
//
// Nodes are discovered through their run files. The data directory dir is searched too, because a
// node in a container leaves its run file only there.
func runningClusters(ctx context.Context, dir string) (all []backup.Running) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	nodes := runfile.All()
	if node, _ := runfile.Find(dir, "", func(runfile.Node) bool { return false }); node != nil {
		nodes = append(nodes, *node)
	}

	for _, node := range nodes {
		c := &client.Client{DataDir: node.DataDir}
		var status api.Status
		var running backup.Running
		view, err := c.View(ctx)
		if err != nil || c.Ask(ctx, http.MethodGet, api.NodePrefix+"/status", nil, &status) != nil ||
			c.Ask(ctx, http.MethodGet, "/v1/audit", nil, &running.Audit) != nil {
			continue
		}

		running.Cluster = status.Node.Cluster
		if status.Bucket != nil {
			running.Bucket = status.Bucket.Address
		}
		for _, m := range view.Nodes {
			for _, p := range m.Problems {
				if m.Alive && strings.HasPrefix(p.Kind, "bucket") {
					running.Problems = append(running.Problems, p.Text)
					running.Fenced = running.Fenced || p.Kind == "bucket-owner"
				}
			}
		}
		all = append(all, running)
	}
	return all
}
