// Package raftadapter gives hashicorp/raft its transport, storage and logger, and works around its
// known faults. It does not fork raft, and leaves elections and replication to it.
//
//	Transport   raft's connections; its parts are inbox, pipeline, announcer, candidacy and firstRound
//	Conns       closes those connections while raft is stuck
//	SealedLog   the log file, with a checksum for each entry
//	LogStore    wraps a SealedLog, and stops all writes after a disk fault
//	RecentLog   wraps a LogStore, caches the newest entries, and bounds the unapplied ones
//	Futures     raft's pending operations
//
// # The early commit
//
// If the leader and one follower are a quorum, that follower applies an entry as soon as it has
// stored it (pipeline.go). Its catalog can thus be ahead of the leader's.
//
// # Known faults of hashicorp/raft
//
// The numbers refer to raft's issue tracker. Names with "replicate." are in the parent package.
//
//   - 695: Heartbeats change the term outside raft's main goroutine. The inbox type passes them to
//     the main goroutine instead.
//   - 696: A leadership transfer can block forever. replicate.Handover avoids the cause, and asks
//     another voter to take over if it happens anyway.
//   - 661: A vote is written in two steps, whose order is unsafe in a crash. [LogStore.Set]
//     reverses the order.
//   - 697: Installing a snapshot leaves conflicting entries in the log. replicate.alignLog deletes
//     them. If a conflicting log ends exactly at the snapshot, the follower lags until the next
//     write.
//   - 666: A rejected heartbeat extends the leader's lease. [Transport.AppendEntries] turns the
//     rejection into an error.
//   - 683: A leader whose disk hangs keeps sending heartbeats. [Conns.Pause] closes its
//     connections.
//   - 588: A shutdown waits for snapshot transfers to finish. replicate.Node limits the wait.
//   - A follower commits entries beyond those in the leader's request. The inbox type caps the
//     commit index.
//   - A replication pipeline can block forever, and so can a future at shutdown. [Transport] and
//     [Futures] add timeouts.
//   - A node that cannot append to its log still wins elections. The candidacy type prevents that.
//   - A node refuses its vote to a voter whose promotion it has missed, which can leave a quorum
//     without a leader. inbox.admitCandidate prevents that.
//   - A follower notices a failed leader only after one to three timeouts. [Transport.WatchLeader]
//     makes that one, and the firstRound type avoids the split votes that would follow.
//   - VerifyLeader counts answers from nonvoters, and may never return if a voter is removed.
//     replicate.Progress adds a timeout, and offers SettledIndex.
//
// Issue 651 cannot occur here, because it needs a snapshot that is longer than its metadata says.
//
// # Upgrading raft
//
// go.mod pins v1.7.3. v1.8.0 fixes none of the faults above. It adds RestoreCommittedLogs, which
// the node does not need, and it does not build with raft-boltdb v2.3.1.
//
// Before an upgrade, check that:
//
//  1. The leader still fsyncs an entry before it sends it, and a follower fsyncs the entries of a
//     request before it reads the commit index. The early commit is unsafe otherwise. The Raft
//     algorithm allows the leader to do both at once, and issue 578 considers that.
//     TestLeaderStoresEntryBeforeSendingIt in the parent package checks the leader.
//  2. Each workaround above is still needed, and still works.
//  3. Futures still have the field ShutdownCh, which [Track] sets by reflection.
//  4. The term and the vote keep their keys, such as [KeyCurrentTerm], and their order of writes.
//  5. A shorter heartbeat timeout still makes a follower check its timer, for [ElectNow].
//  6. The log messages that hclog.go matches keep their text.
//  7. A follower still ignores an AppendEntries request of term 0, for [Transport.WatchLeader].
//  8. raft still ignores NoRetryBackoff in the response to a heartbeat, for [Transport.CanElect].
package raftadapter
