package server

import (
	"context"
	"net/http"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/upload"
)

// uploads returns the handler with which clients publish modules.
func (n *Node) uploads() http.Handler {
	proxies := n.config.Access.Proxies()
	return upload.Handler(upload.Config{
		Mirror:         n.mirror,
		Fetcher:        n.modules.Fetcher,
		Access:         n.logins.Access,
		Retry:          n.modules.Retry,
		IsConfidential: func(r *http.Request) bool { return api.IsConfidential(r, proxies) },
		// A node that does not confirm in time catches up when a client requests the version.
		Confirm: func(ctx context.Context) { n.cluster.Confirm(ctx) },
	})
}

// syncUploads waits until the catalog has all acknowledged uploads. An outdated node may lack those of
// the second history.
func (n *Node) syncUploads(ctx context.Context) error {
	if err := n.replica.Histories.Err(); err != nil {
		return err
	}
	return n.cluster.Raft.Sync(ctx)
}
