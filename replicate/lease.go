package replicate

import (
	"reflect"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// setLease changes the leader lease of a running raft. It must not run concurrently with
// ReloadConfig.
//
// raft refuses a heartbeat timeout below the lease, and ReloadConfig cannot change the lease. A
// node that starts in a slow moment could therefore never return to the timeouts of lan. raft reads
// the lease from an atomic value at each use, so setLease replaces that unexported value. TestPace
// fails if another version of raft stores it differently.
func setLease(r *raft.Raft, lease time.Duration) {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	current := reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface().(*atomic.Value)

	config := current.Load().(raft.Config)
	config.LeaderLeaseTimeout = lease
	current.Store(config)
}
