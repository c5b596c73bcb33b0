// Package upkeep keeps this node's blob store intact and in sync with its catalog.
//
//	Syncer     pulls missing blobs, and repairs damaged ones
//	Scrubber   rereads all blobs periodically, to find damaged and missing ones
//	Collector  removes blobs that no manifest references
//	Evictor    drops zips from the catalog to stay below a size limit
//	ZipCache   deletes zips from this disk only, to stay below a size limit
//	EdgeCache  does the same for an edge, before each download
//	Eraser     deletes dropped and removed zips from the disk
//
// # Missing blobs
//
// The [Syncer] reads the catalog's changes in order, and pulls missing blobs concurrently. A
// failed pull is retried forever, without blocking other pulls. The watermark is the seq of the
// first change with a missing blob. It is saved in follow.json only after all earlier blobs are
// durable. After a crash, the next process may therefore reread changes, but never skips a blob.
//
// If follow.json is unreadable or belongs to another node, the Syncer starts at seq 0. In the
// second case it also hashes each stored blob, because the previous node in this directory may have
// been replaced after a disk fault.
//
// # Damaged blobs
//
// When a read, the scrub or a peer finds a damaged blob, the Syncer rechecks it and moves it into
// quarantine. The blob then counts as missing: the watermark moves back, and this node gives no ack
// for it (an ack tells a peer that a blob is durable here). The Syncer looks up the blob's version
// in the catalog, and pulls a new copy. If a client requests the blob first, it is repaired at
// once. The state after a crash is:
//
//	before the quarantine  the damaged blob is in place, and the next read or scrub finds it
//	after the quarantine   the next process resumes the repair from the metadata in the quarantine
//	after the repair       the store is intact; the quarantine keeps the bad bytes for operators
//
// A file that simply vanishes leaves nothing in the quarantine. The scrub notices the loss, because
// it checks that every blob in the catalog exists.
//
// # Garbage
//
// Garbage is a blob that no manifest references. It is left behind when a node loses the race to
// publish a version or crashes before publishing it, or when a publication never commits. Garbage
// is never served, but a publication in progress on any node may rely on it. The [Collector]
// therefore moves a blob to the trash only if it is
//
//	unreferenced  by this node's catalog. The catalog must have every entry that was committed, or
//	              could still be committed, when the blob was listed (Settle in [Names])
//	old           two passes, 24 hours of running time apart, found it unreferenced, with no call
//	              of [Collector.Reserve] in between. The wall clock is not used
//	not pending   in a publication that waits for a quorum (IsPending in [CollectorConfig])
//	not reserved  by a running operation ([store.Store.Reserve])
//
// The collector checks all four conditions again while it holds an exclusive lock on the blob. None
// of these concurrent operations can therefore lose a blob:
//
//   - An ack. The node reserves the blob, finds or stores it, releases it, and gives the ack. If
//     the collector came first, the node stores the blob again or restores it from the trash.
//     Otherwise the blob's age is reset durably. The leader accepts no ack older than an hour.
//   - A publication by this node. This works like an ack, but the reservation lasts until the
//     commit succeeds or fails. If the outcome is unknown, the manifest either reaches a Raft log
//     before its acks expire, or never does. Once it is in a log, Settle waits for it, however long
//     the nodes with that log are down.
//   - A pull. The Syncer reads a change, reserves the blob, and looks for it in the store. If the
//     collector came first, the lookup restores the blob. Otherwise the collector sees the change.
//   - A late commit with the acks of other nodes. The next read restores the blob from the trash.
//     Before a blob is deleted from there, all conditions but its age are checked once more.
//   - Two nodes that collect at once. Neither relies on the other's blobs, only on the catalog.
//
// After a crash, each blob is intact, in its place or in the trash. Ages may restart from zero
// (see leftover.go). A node that has no leader, or does not trust its catalog, collects nothing.
// Its garbage keeps aging meanwhile. That is safe because acks expire: a delayed publication must
// ask for new acks, which reset the blob's age.
//
// The collector ignores tiles (any may be requested again), the quarantine (it has its own limit),
// unfinished writes (removed at startup) and stray files under blobs/ (modmirror fsck lists them).
//
// # Size limit
//
// The [Evictor] of each node records which zips clients request, and commits these last-used times
// in batches. A crash loses the last few seconds of them. While the zips exceed the limit, one node
// drops the least recently requested zips from the catalog. It drops a zip only if the zip is
// public, was not requested recently, and the upstream has just delivered the same bytes. If the
// upstream is unavailable, the pass ends.
//
// The [Eraser] of each node deletes dropped and removed zips. It follows the rules for garbage,
// but does not wait 24 hours, because a drop voids all acks for the zip (see package catalog). It
// saves no state, and checks all dropped zips after each start, so a crash only delays deletion.
//
// # Cache
//
// With a [Placement], a node need not keep the zips that are safely stored in an [Origin], such as
// the bucket. The Syncer does not pull them, the watermark moves past them, and their absence is
// not damage. If the placement later requires a local copy of such a zip, the Syncer pulls it.
// follow.json records the origin. If the node restarts with a different origin or without one, the
// Syncer starts over at seq 0.
//
// While the node's zips exceed its limit, the [ZipCache] deletes the least recently used ones. It
// deletes a zip only if the origin has just delivered the same bytes. It checks again while it
// holds an exclusive lock on the blob. So it never deletes a reserved zip, or a zip that this node
// has acknowledged but that has not reached the origin yet. An open file stays readable.
//
// # Scrub
//
// Once per period, the [Scrubber] checks the SHA-256 of every blob, and that every referenced blob
// exists. Damage and unreadable parts do not stop the scrub, and a hanging scrub blocks no client.
// It saves its position in scrub.json about every 30 seconds, and resumes there after a crash. If
// that file is unreadable, it starts over.
package upkeep
