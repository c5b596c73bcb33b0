package raftadapter

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// reliance tells the leader which followers reach a quorum without it.
//
// On links that drop large packets, heartbeats may be the only messages that pass. So the report
// travels in their responses, in the field NoRetryBackoff. raft neither sets nor reads that field
// for a heartbeat.
type reliance struct {
	own       atomic.Bool
	followers sync.Map // the last report of each follower, from raft.ServerID to bool
}

// SetCanElect sets whether this node reports that it reaches a quorum without its leader.
func (t *Transport) SetCanElect(can bool) { t.reliance.own.Store(can) }

// CanElect returns the last report of a follower; see [Transport.SetCanElect].
func (t *Transport) CanElect(id string) bool {
	report, ok := t.reliance.followers.Load(raft.ServerID(id))
	return ok && report.(bool)
}

// receiveHeartbeat passes a heartbeat to the inbox, and adds this node's report to the response.
func (t *Transport) receiveHeartbeat(rpc raft.RPC) {
	responses := make(chan raft.RPCResponse, 1)
	t.inbox.receiveHeartbeat(raft.RPC{Command: rpc.Command, RespChan: responses})

	select {
	case r := <-responses:
		if resp, ok := r.Response.(*raft.AppendEntriesResponse); ok {
			resp.NoRetryBackoff = t.reliance.own.Load()
		}
		rpc.RespChan <- r
	case <-t.inbox.stopped:
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}
