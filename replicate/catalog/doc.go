// Package catalog is what the entries of the log build: one bbolt file, by pure functions.
//
// It knows no leader, no network and no election: package replicate brings it the entries, and says what of them is committed.
//
// # What it holds
//
// For each module version a manifest ([modmirror/mirror/artifact.Manifest]) with the checksum database's record and its proof.
// The bytes of infos and go.mod files up to 64 KiB. Every tree head of each trusted checksum database that was ever committed.
// The evidence of forks and of conflicts. What upstreams said about versions. The keys of the checksum databases. The node table,
// and the acts of operators. Of zips it has the digests only.
//
// # What it promises
//
// [DB.Apply] checks each command again, and reads no clock, disk or network besides the catalog. So every node computes the same
// catalog, and a leader that lies gets nothing into it:
//
//   - A manifest is committed only with a record that is proven against a committed tree head. Its sums are those of the record, its
//     digests those of the inline bytes. The record of a private module is in the cluster's own log (ownlog.go).
//   - A manifest only grows. What was committed first stays. Whatever contradicts it is refused, and kept as evidence.
//     The one exception is a zip that is dropped or removed (room.go). Its sum stays.
//   - The newest head of a database only moves to one whose signature is verified, and that is proven consistent with it (RFC 6962
//     §2.1.2). Two heads that contradict each other are kept as evidence. They freeze the database until an operator acknowledges them.
//     What is committed stays.
//   - A signed head of the cluster's own log has the root of this node's own tree (ownnames.go).
//   - Reads ask no other node. They may be late, they are never wrong: a row that is not what was committed is an error of the class
//     [modmirror/mirror/artifact.ErrDamaged], never an absent one.
//   - A rule that older versions do not know waits for a feature level of the cluster (level.go).
//
// Which checksum databases count is each node's own setting ([DB.Accept]). Records of others are in the catalog, and not served.
//
// # Format
//
// An entry of the log is the byte 1 and one or more commands: a byte kind, a uvarint length, a body. A command to trust a
// database is, in full:
//
//	01 03 45 44 "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"
//
// There is one encoding of everything, so nodes compare bytes. The buckets of the file are listed in catalog.go. Each
// change of a manifest appends a leaf to a Merkle tree (RFC 6962 §2.1; the leaf is the manifest's encoding and its time). Nodes
// that compare [Reader.Root] at the same number of leaves know whether they hold the same.
//
// # If the process dies
//
// While the catalog is created: it is written under a temporary name, fsynced and then named. It is there as a whole, or not at all.
//
// While entries are applied: one transaction holds a batch and the index that it ends at. It is in the catalog as a whole
// or not at all, and the next start applies what the catalog does not have. Entries up to its index are never applied
// twice.
//
// While it is sent: the receiver has a temporary file, which its next start removes. What is sent ends in its
// SHA-256, so that it is refused if a byte was lost or turned on the way (sealedstream.go).
//
// While a received catalog takes its place: the file is fsynced and checked as a whole, then renamed over catalog.db, then
// the directory is fsynced. Before the rename the old catalog is there, after it the new one, with the index that it ends at.
//
// While it becomes that of another cluster (earlier.go): one transaction holds all of it.
package catalog
