// Package fault names the points at which a test can kill, stop or delay the process, or make the
// disk fail. In a normal build the functions are empty, and the binary contains no point's name.
// With -tags faults, the process reads two environment variables:
//
//	MODMIRROR_FAULTS=/path/of/file          rules, one per line; read again at every point
//	MODMIRROR_FAULTS_LIMITS=name=1,name=2   see [Limit]
//
// A rule has a point, a hit number and an action. With the hit number 3, the action runs the third
// time that the process reaches the point. With 3+, it also runs every time after that. The count
// restarts whenever the file changes.
//
//	blob.rename 1 kill           the process sends itself SIGKILL
//	log.store 3 stop             it sends itself SIGSTOP, and continues after SIGCONT
//	apply.begin 1+ delay 200ms   it sleeps
//	blob.fsync 1 error ENOSPC    the next operation is skipped and fails: EIO, ENOSPC or EDQUOT
//
// Each action is first announced on standard error: "fault: blob.rename hit 1: kill". A missing
// file is treated as empty. An invalid file makes the process exit with status 97, so that a test
// with a mistyped rule cannot pass.
package fault

// Name identifies a failpoint: a place in the code where a test can inject a fault.
type Name string

// Failpoints on the node that fetches and publishes an artifact.
const (
	RecordKnown  Name = "record.known"
	DraftCreated Name = "draft.created"
	DraftWritten Name = "draft.written"
	BlobFsync    Name = "blob.fsync"
	BlobFsynced  Name = "blob.fsynced"
	BlobRename   Name = "blob.rename"
	BlobDirSync  Name = "blob.dirsync"
	BlobDurable  Name = "blob.durable"
	AcksCounted  Name = "acks.counted"
	TilesSpread  Name = "tiles.spread"
	LeaderSaid   Name = "leader.said"
	PublishDone  Name = "publish.done"
)

// Failpoints on a voter that receives a copy of the data before it is published.
const (
	AckDurable Name = "ack.durable"
	AckGiven   Name = "ack.given"
	TilesHeld  Name = "tiles.held"
)

// Failpoints in storing a checksum database's tiles and tree head.
const (
	TileFsync     Name = "tile.fsync"
	TileRename    Name = "tile.rename"
	TilesDurable  Name = "tiles.durable"
	HeadCommit    Name = "head.commit"
	HeadCommitted Name = "head.committed"
)

// Failpoints in the Raft log and the catalog.
const (
	ProposeBegin Name = "propose.begin"
	LogStore     Name = "log.store"
	LogStored    Name = "log.stored"
	ApplyBegin   Name = "apply.begin"
	ApplyWritten Name = "apply.written"
	ApplyDone    Name = "apply.done"
	ProposeDone  Name = "propose.done"
	VoteStore    Name = "vote.store"
	VoteStored   Name = "vote.stored"
)

// Failpoints in transferring a snapshot, which the leader sends to replace a follower's catalog.
const (
	SnapshotSend     Name = "snapshot.send"
	SnapshotReceive  Name = "snapshot.receive"
	SnapshotFsync    Name = "snapshot.fsync"
	SnapshotReceived Name = "snapshot.received"
	SnapshotMarked   Name = "snapshot.marked"
	SnapshotRenamed  Name = "snapshot.renamed"
	SnapshotRestored Name = "snapshot.restored"
)

// Failpoints in pulling missing blobs from peers.
const (
	PullRead    Name = "pull.read"
	CursorSave  Name = "cursor.save"
	CursorSaved Name = "cursor.saved"
)

// Description is a failpoint's entry in [Points].
type Description struct {
	Name   Name
	Errors bool   // whether a test can inject a disk error here
	Where  string // the state of the node when it reaches the failpoint
}

// Points lists all failpoints, in the order in which an artifact passes them. A draft is the
// temporary file to which a blob is downloaded.
var Points = []Description{
	{Name: RecordKnown, Where: "the checksum database's record is verified; the fetch has not begun"},
	{Name: DraftCreated, Where: "an empty draft has been created in tmp/"},
	{Name: DraftWritten, Where: "the whole body is in the draft, but is not yet verified"},
	{Name: BlobFsync, Errors: true, Where: "before the draft is fsynced"},
	{Name: BlobFsynced, Where: "the draft is fsynced, but not yet renamed"},
	{Name: BlobRename, Errors: true, Where: "before the draft is renamed to become a blob"},
	{Name: BlobDirSync, Errors: true, Where: "the draft is renamed; the blob's directory is not yet fsynced"},
	{Name: BlobDurable, Where: "the blob is durable on this node; no manifest refers to it yet"},
	{Name: AckDurable, Where: "a voter's copy is durable, but not yet acknowledged"},
	{Name: AckGiven, Where: "a voter has acknowledged its copy"},
	{Name: AcksCounted, Where: "a quorum has the artifact's blob, if any; nothing is proposed yet"},
	{Name: TileFsync, Errors: true, Where: "before a tile's temporary file or its directory is fsynced"},
	{Name: TileRename, Where: "a tile is fsynced under its temporary name"},
	{Name: TilesDurable, Where: "the tiles are durable; no tree head or record that needs them is committed"},
	{Name: HeadCommit, Where: "before a tree head is proposed"},
	{Name: HeadCommitted, Where: "a tree head is committed; the record that needs it is not"},
	{Name: TilesHeld, Where: "a voter has the tiles that prove a record, but has not yet acknowledged them"},
	{Name: TilesSpread, Where: "a quorum has the tiles; the manifest is not yet proposed"},
	{Name: ProposeBegin, Where: "the leader has a command with enough acks, but has not yet logged it"},
	{Name: LogStore, Errors: true, Where: "before a leader or follower writes entries to its log"},
	{Name: LogStored, Where: "the entries are durable in this node's log; the leader does not know yet"},
	{Name: ApplyBegin, Where: "an entry is committed, but not yet applied to this node's catalog"},
	{Name: ApplyWritten, Where: "the transaction that applies the entry is about to commit"},
	{Name: ApplyDone, Where: "the entry is applied on this node; waiters are not yet notified"},
	{Name: ProposeDone, Where: "the leader has applied a command, but has not yet answered the proposer"},
	{Name: LeaderSaid, Where: "a follower has learned of its commit; it may not have applied the entry yet"},
	{Name: PublishDone, Where: "the fetching node has applied the entry, but has not yet answered the client"},
	{Name: VoteStore, Errors: true, Where: "before a voter writes its vote to disk"},
	{Name: VoteStored, Where: "the vote is durable, but not yet sent"},
	{Name: SnapshotSend, Where: "the leader is in the middle of sending its catalog to a follower"},
	{Name: SnapshotReceive, Errors: true, Where: "a follower has part of the snapshot in a temporary file"},
	{Name: SnapshotFsync, Errors: true, Where: "the snapshot is complete, but not yet fsynced or verified"},
	{Name: SnapshotReceived, Where: "the snapshot is durable and verified, under its temporary name"},
	{Name: SnapshotMarked, Where: "the log has recorded the snapshot's index; the old catalog is still in place"},
	{Name: SnapshotRenamed, Where: "the snapshot has replaced the catalog; the directory is not yet fsynced"},
	{Name: SnapshotRestored, Where: "the received catalog is in use"},
	{Name: PullRead, Where: "a follower has pulled part of a blob"},
	{Name: CursorSave, Where: "the pulled blobs are durable; the cursor that tracks progress is not yet saved"},
	{Name: CursorSaved, Where: "the cursor is saved"},
}
