package raftadapter

import "github.com/hashicorp/raft"

// ElectNow makes the only voter of a cluster elect itself at once, instead of after one or two
// heartbeat timeouts. raft checks its timer whenever the timeout gets shorter, so ElectNow
// lengthens the timeout and restores it.
func ElectNow(r *raft.Raft) error {
	usual := r.ReloadableConfig()
	longer := usual
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++

	if err := r.ReloadConfig(longer); err != nil {
		return err
	}
	return r.ReloadConfig(usual)
}
