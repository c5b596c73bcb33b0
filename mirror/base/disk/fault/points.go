// Package fault names the points at which a test can kill, stop or delay the process, or make the
// disk fail. In a normal build the functions are empty, and the binary contains no point's name.
// With -tags faults, the process reads two environment variables:
//
//	MODMIRROR_FAULTS=/path/of/file          rules, one per line; read again at every point
//	MODMIRROR_FAULTS_LIMITS=name=1,name=2   see [Limit]
//
// A rule has a point, a hit number and an action. Hits count from the last change of the file. A
// plus includes all later hits.
//
//	blob.rename 1 kill           the process sends itself SIGKILL
//	log.store 3 stop             it sends itself SIGSTOP, and continues after SIGCONT
//	apply.begin 1+ delay 200ms   it sleeps
//	blob.fsync 1 error ENOSPC    the next operation is skipped and fails: EIO, ENOSPC or EDQUOT
//
// Each action is first announced on standard error: "fault: blob.rename hit 1: kill". A missing
// file has no rules. An invalid file ends the process with status 97, so that its test cannot
// pass.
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

// Description describes a failpoint.
type Description struct {
	Name   Name
	Errors bool   // whether a test can inject a disk error here
	Where  string // the state of the node when it reaches the failpoint
}

// Points lists all failpoints, in the order in which an artifact passes them.
var Points = []Description{
	{RecordKnown, false, "the checksum database's record is proven; nothing is fetched"},
	{DraftCreated, false, "a file in tmp/ is made, and empty"},
	{DraftWritten, false, "the whole body is in the draft, unchecked"},
	{BlobFsync, true, "before the draft is fsynced"},
	{BlobFsynced, false, "the draft is fsynced, and has no other name"},
	{BlobRename, true, "before the draft gets the name of a blob"},
	{BlobDirSync, true, "the blob has its name; its directory is not fsynced"},
	{BlobDurable, false, "the blob is durable on this node; no manifest names it"},
	{AckDurable, false, "a voter has the copy durable, and has not said so"},
	{AckGiven, false, "a voter has said that it has the copy"},
	{AcksCounted, false, "a majority of the voters has the blob, if there is one; nothing is proposed"},
	{TileFsync, true, "before a tile's temporary file or its directory is fsynced"},
	{TileRename, false, "a tile is fsynced under its temporary name"},
	{TilesDurable, false, "the tiles of a view are durable; no head or record that needs them is committed"},
	{HeadCommit, false, "before a tree head is proposed"},
	{HeadCommitted, false, "a tree head is committed; the record that needed it is not"},
	{TilesHeld, false, "a voter holds the tiles that prove a record, and has not said so"},
	{TilesSpread, false, "a majority holds them; the manifest is not proposed"},
	{ProposeBegin, false, "the leader has a command, with enough acks; it is not in its log"},
	{LogStore, true, "before entries are written to the log, by leader or follower"},
	{LogStored, false, "they are durable in this node's log; the leader has not heard of it"},
	{ApplyBegin, false, "an entry is committed; this node's catalog does not have it"},
	{ApplyWritten, false, "in the transaction that applies it, before that is committed"},
	{ApplyDone, false, "this node's catalog has it; no waiter is notified"},
	{ProposeDone, false, "the leader has applied a command; the proposer has no answer"},
	{LeaderSaid, false, "the leader's answer has come; this node has not applied the entry"},
	{PublishDone, false, "it is applied on the node that fetched it; the client has no answer"},
	{VoteStore, true, "a voter is about to give its vote; it is not on the disk"},
	{VoteStored, false, "the vote is durable, and not given"},
	{SnapshotSend, false, "a part of the catalog is on its way to a follower"},
	{SnapshotReceive, true, "a follower has a part of the leader's catalog, in a temporary file"},
	{SnapshotFsync, true, "it has all of it; it is not fsynced or checked"},
	{SnapshotReceived, false, "the received catalog is durable and checked, under its temporary name"},
	{SnapshotMarked, false, "the log says that the catalog up to this index comes from a snapshot; the old catalog has its name"},
	{SnapshotRenamed, false, "the received catalog has the name; its directory is not fsynced"},
	{SnapshotRestored, false, "the received catalog is in use"},
	{PullRead, false, "a follower has a part of a blob that it pulls"},
	{CursorSave, false, "the blobs up to a seq are durable; the cursor does not say so"},
	{CursorSaved, false, "the cursor says so"},
}
