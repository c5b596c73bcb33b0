// Package replicate runs one node of a Raft cluster. The entries of its log build the catalog;
// see [modmirror/replicate/catalog] for its content and rules.
//
// [Node] opens the data directory and runs raft. Its parts do the rest:
//
//	Catalog        reads the catalog
//	Publisher      commits module versions; likewise SumDBs, Tokens, Policies, Retention, Blocks, Own
//	Proposer       submits a command to the leader's log
//	Progress       how far the log is committed and applied
//	Table          the nodes and their addresses
//	Registration   records this run of the node in the node table
//	Membership     joins, promotions, demotions and removals
//	Handover       transfers leadership
//	Levels         the feature level
//	Roots          compares the catalog with those of the peers
//
// # Promises
//
//   - A write returns after its entry is fsynced on a quorum of the voters and applied on this
//     node. A follower forwards the command to the leader, and reads the result from its own
//     catalog.
//   - A blob is published only after a quorum of the current voters has stored it durably. Each
//     voter confirms that with an ack. The leader checks the acks against the latest
//     configuration and the node table. They are not part of the entry.
//
// # Round trips
//
// With three voters, a publication takes one round trip on each voter. The leader and one follower
// are a quorum, so a follower applies an entry as soon as it has stored it (raftadapter). It does
// not wait for the leader's response either (distance.go). A follower's catalog can thus be
// ahead of the leader's. A nonvoter, or a follower among five voters, needs two round trips. If
// voters are distant or disks are slow, several entries are in flight at once (queue.go).
//
// # Nodes
//
// A node's id is created with its data directory. Each run of the node, from Open to Close, is
// called a boot. A boot has a random id and a start number, which counts up. The node registers
// each boot in the node table by committing a log entry. The table accepts a repeated registration
// of the same boot, and later boots whose history includes the registered one. Any other boot must
// be running on a copy or an old disk image, and is refused until the directory is reset. A node
// name that belongs to another id is refused too. Each ack includes the sender's start number, so
// acks from earlier boots do not count.
//
// One case is undetectable: restoring a disk image that was taken during the registered boot looks
// like an ordinary restart. The restart invalidates the node's earlier acks, but the restored log
// lacks recent votes, so the node could vote twice in one term. Never restore an image of a voter.
// Remove the voter instead, and start it with an empty data directory.
//
// A node joins as a nonvoter. If there are too few voters, the leader promotes it once it holds
// every blob (votes.go). A membership change succeeds only if no other change came in between. A
// voter may leave only if a quorum of the others answers and holds every blob, because it may hold
// the last copy of a blob. A removal is committed to the catalog first, and the id is never
// accepted again. The removed node votes until it is out of the configuration, and then stops.
//
// Any change to how entries are applied is tied to a feature level. The leader raises the level
// when all nodes support it, and the week for a rollback has ended (rollback.go). From then on,
// older nodes are refused.
//
// Nodes exchange their Merkle roots. A node whose root differs from the quorum's at the same seq
// leaves the cluster. Its reads then fail, with an error that does not mean "not found".
//
// # Raft
//
// Package [modmirror/replicate/raftadapter] wraps raft's transport and storage, and lists its known
// faults.
//
// raft's VerifyLeader also counts answers from nonvoters. A deposed leader that still reaches a
// nonvoter can therefore answer [Progress.CommittedIndex] until its lease expires. Only voters
// extend the lease. A caller that cannot accept this uses [Progress.SettledIndex].
//
// # Files
//
// FORMATS.md lists the files of the data directory. Each log entry has a checksum.
// An entry whose checksum does not match is neither applied nor sent. An unparsable entry stops the
// node's writes, because skipping it would make the catalog diverge.
//
// # Crashes
//
// The process may die during any of these operations:
//
//   - Creating a node. node.json, the log and the catalog are each written under a temporary
//     name, fsynced and renamed. The next boot creates the missing ones. When all exist, and
//     before they are used, the state in node.json changes from "new" to "founded". After that a
//     missing, truncated or outdated file is never recreated, because votes and entries would be
//     forgotten. Open fails with advice instead.
//   - Founding a cluster of several. node.json names the cluster before the log exists. Without a
//     log nothing was founded, and the next boot decides again. The founder's log is created with
//     the first entry, which lists all voters. The other logs are empty until a leader contacts
//     them.
//   - Saving the start number. node.json is replaced before raft starts. A skipped number is
//     harmless. On a full disk the number is saved later, and the node registers after that.
//   - Registering or forwarding. Every command is safe to repeat, so the caller proposes it again.
//   - Removing a node. Once the removal is in the catalog, any leader completes it.
//   - Restoring or recovering. See restore.go and recovery.go.
//   - Appending entries. bbolt's commit is atomic, and the entries were not acknowledged yet.
//   - Applying entries, and sending or installing a snapshot. See package catalog. If a received
//     snapshot has not replaced the catalog, the leader sends it again. Log entries below the new
//     catalog's index are never read.
//   - Taking a snapshot. The index is recorded in the catalog before the log is compacted. In
//     between, the log is only longer than necessary.
//
// # Disk faults
//
// After the first failed write or fsync, the content of the disk is unknown. The node writes
// nothing more in this process, reports the fault through Config.Health, and shuts raft down. It
// still serves reads. The next boot continues at the catalog's index. While a write hangs for more
// than 30 s, the node closes its Raft connections, so that another node leads.
//
// A write that fails because the disk is full is not a fault, since nothing was written. (A failed
// fsync always is.) The leader steps down, or is reelected if it is the only voter. Committed
// entries wait for disk space, and proposals fail with the reason. Everything resumes when there is
// space. The exception is a follower that has deleted entries and cannot write their replacements:
// it stops as after a fault.
//
// # Subpackages
//
// The node uses catalog, peer and raftadapter. The other packages build on the node.
//
//	catalog        the state machine, in one bbolt file
//	peer           discovery, identity and transport
//	raftadapter    the transport and storage for hashicorp/raft, with its workarounds
//	cluster        which node fetches, sends and stores each blob
//	backup         backup, restore and fsck, also in a bucket
//	sites          rules between clusters: a centre collects and signs them, a site adopts them
//	tokens         the sessions and personal tokens of people
//	replicatetest  networks with faults, for tests
package replicate
