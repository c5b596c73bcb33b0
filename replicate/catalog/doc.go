// Package catalog is the state machine of the Raft log, stored in one bbolt file. It is independent
// of leaders and the network: package replicate passes it the committed entries.
//
// # Contents
//
// Each module version has a manifest ([modmirror/mirror/artifact.Manifest]) with its record and
// proof. Infos and go.mod files up to 64 KiB are stored inline. For zips, only the digests are
// stored. The catalog also contains the keys and all committed tree heads of the checksum
// databases, evidence of forks and conflicts, the upstreams' listings, the node table, and the
// operators' rules and audit log.
//
// # Promises
//
// [DB.Apply] checks each command again, and reads nothing but the catalog. So every node computes
// the same catalog, and a dishonest leader cannot break these rules:
//
//   - A manifest needs a record that is proven against a committed tree head. Its sums match the
//     record, and its digests match the inline bytes. Private records are in the own log
//     (ownlog.go).
//   - A manifest only grows. A contradicting publication is refused, and kept as evidence. The one
//     exception is a dropped or removed zip, whose sum stays (retention.go).
//   - A database's newest head only moves to a signed head that is proven consistent with it (RFC
//     6962 §2.1.2). Two contradicting heads are kept as evidence. New records from that database
//     are then refused until an operator acknowledges the fork.
//   - A signed head of the cluster's own log must match the root of this node's own tree
//     (ownnames.go).
//   - Reads are local. They may be outdated, but never wrong: a damaged row is an error that
//     matches [modmirror/mirror/artifact.ErrDamaged], and is never reported as absent.
//   - A rule that older releases do not implement takes effect only once the cluster reaches the
//     corresponding feature level (level.go).
//
// Each node serves only the records of the databases that it accepts itself ([DB.Accept]).
//
// # Format
//
// An entry of the log is the byte 1 and one or more commands. A command has one byte for its kind,
// a uvarint length, and a body. This entry has one command, which trusts a checksum database:
//
//	01 03 45 44 "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"
//
// Every value has exactly one encoding, so nodes can compare bytes. schema.go lists the buckets.
// Each change of a manifest appends a leaf to a Merkle tree (RFC 6962 §2.1). The leaf is the
// encoded manifest and its time, and the leaf's number is the seq of the change. Two nodes with
// the same [Reader.Root] at the same seq have the same manifests.
//
// # Crashes
//
// A new catalog is written under a temporary name, fsynced, and then renamed.
//
// One transaction holds a batch of entries and the index of the last one. So after a crash, the
// node continues after that index, and no entry is applied twice. A recovery is one transaction
// too.
//
// A catalog received from another node ends in its SHA-256 (sealedstream.go). It is written to a
// temporary file, which is removed at startup if a crash left it behind. The file is fsynced,
// checked completely and renamed over catalog.db. Then the directory is fsynced. A crash leaves the
// old or the new catalog, each with its own index.
//
// The subpackage catalogtest provides test helpers.
package catalog
