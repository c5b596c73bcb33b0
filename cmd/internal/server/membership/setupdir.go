package membership

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/replicate/peer"
)

// The settings of a setup directory tell its first machines to create a cluster. After the loss of
// a data directory, that would make a second mirror without the policy and the tokens. So a node
// lists the addresses of the members in the setup directory.

func (m *Membership) membersFile() string {
	return filepath.Join(m.config.Settings.Cluster.Setup.Dir, "cluster-members.json")
}

// recallCluster makes a node without a cluster join the one of its setup directory, if there is one.
func (m *Membership) recallCluster(ctx context.Context) error {
	c := &m.config.Settings.Cluster
	var members []string
	if _, err := disk.ReadJSON(m.membersFile(), &members); err != nil {
		return fmt.Errorf("read the members of this node's cluster: %w; copy %s from another node", err, m.membersFile())
	}

	// Members beyond the expected founders could outlive a new cluster.
	if len(members) > c.Expect {
		m.config.Log.Warn("this node joins the cluster of its setup directory; "+
			"if all nodes are lost, restore a backup", "file", m.membersFile())
		c.Expect = 0
	}
	c.Join = slices.Concat(c.Join, members)

	if len(c.Join) == 0 && c.Setup.First != "" {
		c.Join = m.findMember(ctx, c.Setup.First)
	}
	return ctx.Err()
}

// callWait is how long the first machine listens for an existing cluster before it creates one.
const callWait = 3 * time.Second

// findMember returns an address to join, or nil if this node is the first machine of a new mirror.
// The list of members may have been lost with the disk, but the members still call that machine:
// as their peer, or in [Membership.checkSeeds] after its removal.
func (m *Membership) findMember(ctx context.Context, first string) []string {
	m.config.Port.Waiting("it is checking whether the cluster of its setup directory already exists")
	peer.AwaitNames(ctx, first)
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()

	responder, err := m.Link.Probe(ctx, first)
	isOtherNode := err == nil && responder.Node != m.Link.Self().Node
	if isOtherNode || peer.ClassOf(err) != "" {
		return []string{first}
	}

	<-ctx.Done()
	if member := m.Link.CalledBy(); member != nil {
		return []string{member.Address}
	}
	return nil
}

// recordMembers keeps the list of members current until ctx is done. A single node writes none,
// because it would leave no cluster to join.
func (m *Membership) recordMembers(ctx context.Context) {
	var recorded []string
	hasWarned := false
	for ok := true; ok; ok = task.Sleep(ctx, time.Second) {
		members := []string{m.Link.Self().Address}
		for _, other := range m.config.Members.Others() {
			members = append(members, other.Address)
		}
		if len(members) == 1 || slices.Equal(members, recorded) {
			continue
		}

		if err := disk.ReplaceJSON(m.membersFile(), members); err == nil {
			recorded = members
		} else if !hasWarned {
			hasWarned = true
			m.config.Log.Warn("with an empty data directory, this node could start a second mirror; "+
				"make its setup directory writable, or name the other nodes with --join", "err", err)
		}
	}
}
