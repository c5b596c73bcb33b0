package raftadapter

import (
	"sync"

	"github.com/hashicorp/raft"
)

// reloading is held during a change of raft's settings, which can only be replaced as a whole.
var reloading sync.Mutex

// SetTrailingLogs sets how many entries raft keeps after a snapshot.
func SetTrailingLogs(r *raft.Raft, entries uint64) error {
	reloading.Lock()
	defer reloading.Unlock()

	config := r.ReloadableConfig()
	config.TrailingLogs = entries
	return r.ReloadConfig(config)
}

// ElectNow makes a follower start an election at once, unless it has heard from a leader within the
// heartbeat timeout. raft checks its timer whenever the timeout gets shorter, so ElectNow
// lengthens the timeout and restores it.
func ElectNow(r *raft.Raft) error {
	reloading.Lock()
	defer reloading.Unlock()

	usual := r.ReloadableConfig()
	longer := usual
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++

	if err := r.ReloadConfig(longer); err != nil {
		return err
	}
	return r.ReloadConfig(usual)
}
