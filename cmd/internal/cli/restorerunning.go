package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/printable"
	"modmirror/replicate/backup"
	"modmirror/replicate/peer"
)

const (
	// oldNodeWait limits how long the lost machines of a backup's cluster delay a restore.
	oldNodeWait = 3 * time.Second
	maxOldNodes = 64 // how many of them are queried at a time
)

// oldNode is what a restore finds at a node that may belong to the backup's cluster.
type oldNode struct {
	address string
	client  *client.Client
	// cluster is set if the node belongs to the backup's cluster, or to one that was restored or
	// recovered from it.
	cluster   string
	hasQuorum bool
	// unchecked is true if the address accepts connections, but the node there could not be queried.
	unchecked bool
}

func (n oldNode) runs() bool { return n.cluster != "" && n.hasQuorum }

// findOldNodes queries the nodes on this machine, and those at the addresses of the backup's cluster.
func (r *restoreRun) findOldNodes(ctx context.Context, fs *pflag.FlagSet, report backup.RestoreReport) []oldNode {
	peer.AwaitNames(ctx, report.OldNodes...)
	ctx, cancel := context.WithTimeout(ctx, oldNodeWait)
	defer cancel()

	var clients []client.Client
	for _, node := range runfile.All() {
		clients = append(clients, client.Client{DataDir: node.DataDir})
	}
	member := r.memberClient(fs, report.Replaced)
	for _, address := range report.OldNodes {
		member.Peer = address
		clients = append(clients, member)
	}

	nodes := make([]oldNode, len(clients))
	fairshare.Each(len(clients), maxOldNodes, func(i int) {
		nodes[i] = queryOldNode(ctx, &clients[i], report.Manifest.Point.Cluster)
	})
	return nodes
}

// withOldNode calls use with a running node of the backup's cluster, if there is one. It prefers a
// node with a quorum, which has the latest revocations.
func withOldNode(ctx context.Context, nodes []oldNode, use func(backup.Node) error) error {
	i := slices.IndexFunc(nodes, oldNode.runs)
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n oldNode) bool { return n.cluster != "" })
	}
	if i < 0 {
		return nil
	}

	conn, err := nodes[i].client.Dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	return use(sourceNode{Conn: conn, member: conn.Node})
}

// memberClient returns a client with the credentials of the command, or else with those of the node
// on this machine, or else with the cluster token of the replaced data.
func (r *restoreRun) memberClient(fs *pflag.FlagSet, replaced string) client.Client {
	c := client.Client{TokenFile: r.node.TokenFile, TLS: r.node.TLS}
	hasCredentials := func() bool { return c.TokenFile != "" || !c.TLS.IsZero() }

	if nodeFlags, _, err := localNodeFlags(fs); err == nil && !hasCredentials() {
		value := func(name string) string { return nodeFlags.Lookup(name).Value.String() }
		c.TokenFile = value("cluster-token-file")
		c.TLS = runfile.TLSFiles{CA: value("peer-ca"), Cert: value("peer-cert"), Key: value("peer-key")}
	}
	if !hasCredentials() && replaced != "" {
		c.TokenFile = filepath.Join(replaced, config.TokenName)
	}
	return c
}

func queryOldNode(ctx context.Context, c *client.Client, backedUp string) oldNode {
	isMember := c.Peer != ""
	view, err := c.View(ctx)
	node := oldNode{address: c.Peer, client: c}
	if err != nil {
		node.unchecked = isMember && !errors.Is(err, client.ErrNoCluster) && peer.IsListening(ctx, c.Peer)
		return node
	}
	node.hasQuorum = view.Leader != "" && view.Quorum().IsAvailable()

	lineage := []string{view.Cluster}
	if status, err := api.ShowStatus.Call(ctx, c, api.None{}); err == nil {
		lineage = append(lineage, status.Ancestors...)
	}
	if slices.Contains(lineage, backedUp) {
		node.cluster = view.Cluster
	}
	return node
}

// warnIfRunning warns if the backup's cluster still runs. The operator then probably wants another
// member or a test, and the restored node would start a second cluster instead.
func warnIfRunning(w io.Writer, nodes []oldNode, report backup.RestoreReport) {
	running := slices.IndexFunc(nodes, oldNode.runs)
	unchecked := slices.IndexFunc(nodes, func(n oldNode) bool { return n.unchecked })
	switch {
	case running >= 0 && nodes[running].cluster == report.Manifest.Point.Cluster:
		fmt.Fprintf(w, "warning: the backup's cluster still runs with a quorum, at %s\n",
			printable.Line(nodes[running].address))
	case running >= 0:
		fmt.Fprintf(w, "warning: the backup's cluster was already restored or recovered, and runs with a quorum, at %s\n",
			printable.Line(nodes[running].address))
	case unchecked >= 0:
		fmt.Fprintf(w, "warning: the backup's cluster may still run: its node %s accepts connections, "+
			"but does not respond to this command, which may lack its --cluster-token-file\n",
			printable.Line(nodes[unchecked].address))
	default:
		return
	}

	fmt.Fprintf(w, `  the restored node would start a second cluster, with its own revocations and uploads
  to add a node: do not use %s; start the node with an empty data directory, --join and the cluster token
  to start a test node: use new addresses, and leave out --join and --bootstrap-expect;
    with a bucket, add --bucket-read-only; without one, leave out the --own-sumdb flags
  to replace that cluster: stop all its nodes first
`, report.Dir)
}
