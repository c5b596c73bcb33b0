package replicate

import (
	"sync/atomic"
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
	wasSilent atomic.Bool   // whether this node lost that leader because its heartbeats stopped
}

// noteLoss records why the leader was lost. It must run on raft's goroutine, because raft may grant a
// vote right afterwards, which counts as a contact.
func (w *failoverWatch) noteLoss() {
	// The node that got the last heartbeat can learn of the new leader before its own timeout.
	w.wasSilent.Store(time.Since(w.core.raft.LastContact()) >= w.core.timing.heartbeatTimeout()/2)
}

// observe takes each new leader, in order.
func (w *failoverWatch) observe(id raft.ServerID) {
	wasSilent := w.wasSilent.Swap(false)
	isReplaced := w.leader != "" && w.leader != id && string(w.leader) != w.core.id
	if isReplaced && wasSilent && w.onFailover != nil {
		w.onFailover(string(w.leader))
	}
	w.leader = id
}
