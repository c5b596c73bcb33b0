// Package history decides what a node does when it sees a second history of its mirror.
//
// A restore, a recovery or a clone copies a cluster's data, and both copies can then change. Only
// the operator knows which one should live. So a node never guesses: it reports both choices, and
// stays on the safe side of both until the operator has decided.
//
// A node sees another history on a peer (package cluster), or in its bucket (package continuous).
// Those packages only report each [Event]. [Next] folds the events into [Facts], and [Decide] turns
// these into a [Verdict]. Both are pure functions, and read neither a clock nor the audit log.
//
// [Lacks] alone decides which tokens, permissions, keys, removals, blocks and policies of two catalogs
// are the newer ones. Its callers only commit a change or name it. A restore may find several
// catalogs, and combines them in a [Restore].
//
// # Promises
//
//   - A node with a quorum serves and commits, whatever it sees. A node without one is outdated if
//     it sees a second history, or if its own cluster has refused it.
//   - An upload of a second history is not denied, and gets no other content.
//   - A node refuses what a second history has revoked, removed or blocked. It does not commit
//     these restrictions, so they end with the operator's decision against that history.
//   - A cluster that started from older data than its bucket has commits the bucket's restrictions,
//     and its signing key if that is the later one. A key is never taken from a peer.
//   - A copy or an old image of a cluster that knows of its original does not sign as that cluster.
//   - The first choice in a remedy is the one that loses least. Uploads count most. A cluster with a
//     quorum names itself first, unless the other has uploads or the bucket. A node without a quorum
//     first refers to a node with one.
//
// # Decisions
//
// A decision against a history is a row in the catalog of the history that lives on. The commands
// "cluster remove" and "bucket take-over" commit it. The leader commits it when all known machines
// of the other history have been reset and have joined, or have become test nodes. If they were
// wiped instead, a history without changes of its own is only forgotten, until it is seen again.
package history
