package replicate

import (
	"time"

	"github.com/hashicorp/raft"
)

// failoverWatch tells a failover from a handover. After a failover, requests must stop waiting for
// the old leader at once. Status polls would need up to 13 s to find that it has frozen.
//
// A missed heartbeat alone is no evidence, because that is common on a link with packet loss.
type failoverWatch struct {
	core       *raftCore
	onFailover func(oldLeader string) // may be nil

	leader    raft.ServerID // the last known leader
	wasSilent bool          // whether this node lost that leader because its heartbeats stopped
}

// observe takes each change of raft's leader, in order. id is empty if there is no leader.
func (w *failoverWatch) observe(id raft.ServerID) {
	if id == "" {
		w.wasSilent = time.Since(w.core.raft.LastContact()) >= w.core.timing.heartbeatTimeout()
		return
	}

	isReplaced := w.leader != "" && w.leader != id && string(w.leader) != w.core.id
	if isReplaced && w.wasSilent && w.onFailover != nil {
		w.onFailover(string(w.leader))
	}
	w.leader = id
	w.wasSilent = false
}
