// Package own turns the cluster's own log into a checksum database (go.dev/design/25530-sumdb). It
// signs tree heads and serves clients.
//
// The log is a single Merkle tree in the [Catalog], containing private and public versions. Each
// [Key] publishes it under a database name, such as sum.example.com; "a name" in this package means
// one such database. All names sign the same tree, so clients can move from one to another.
//
// A head consists of two notes with the same size and root. The first is for the go command. The
// second, the checkpoint, is for witnesses: independent servers that cosign a head only if it
// extends the last one they saw. They identify a log by the first line (c2sp.org/tlog-checkpoint):
//
//	go.sum database tree                              sum.example.com
//	1207                                              1207
//	dRgqg6bNjCv/HjgbQbR4FTQxb01x93qAiafZ4wW6HNI=      dRgqg6bNjCv/HjgbQbR4FTQxb01x93qAiafZ4wW6HNI=
//
//	— sum.example.com Az3grgda…                       — sum.example.com Az3grlgt…
//	                                                  — witness.example.org CMp+6LWB…
//
// # Why the log does not fork
//
//   - A node signs only the roots of applied entries. Raft never reverts those, so any node with
//     the key may sign, even concurrently with another. Normally the leader signs, and another node
//     steps in if records stay unsigned.
//   - Clients get committed heads only. Serving them needs no key, quorum or network.
//   - A restored or recovered cluster may lack records. It has a new id, and a key signs for one
//     cluster id only. That id is recorded in the key file as well as in the catalog, because the
//     catalog may be restored from a backup that predates the key.
//   - With witnesses, the note for the go command is signed only after a majority of them have
//     cosigned the checkpoint. A restored cluster keeps a name if a majority of the witnesses
//     cosign its last head again, and none is known to be ahead.
//   - With a bucket, a head is signed only after its records are in the name's chain of segments
//     there. See below.
//   - Each node with the key writes the last head to a file beside the key file, if it can. That
//     is the node's .head file. After a rollback of the data directory, the log does not contain
//     that head. The node then signs nothing, and says so in its status. The others stop when they
//     get that status. After a start, a node first waits for those of a majority of the voters. If
//     none of them has the head in a .head file, only witnesses or the bucket prevent a fork.
//   - A head contains no timestamp, so all nodes sign the same text for the same tree.
//
// # The bucket
//
// The bucket acts as a witness that also stores the records. The records are saved in numbered
// objects called segments, which form a chain. A conditional write claims each number, and each
// segment must extend the previous one. All heads are therefore prefixes of one chain, whichever
// cluster signs them. Signing a head takes four requests to the bucket, which delay the first
// lookup of a new version.
//
//   - A restored cluster adopts the records that it lacks, and appends a segment with its own id.
//     The earlier cluster finds its next segment number taken, and stops. The restored cluster does
//     this only once it owns the continuous backup's prefix, so a trial restore is harmless.
//   - The catalog binds a name to the bucket before the first segment is written, and then accepts
//     only heads saved there. It releases the name only after a segment has ended the chain. So
//     while the chain is open, no client has a head beyond it. If the bucket is gone, only an
//     operator can release the name.
//   - Each segment is signed and stored twice. The bucket is trusted only to honor conditional
//     writes, and not to lose both copies of the newest segment.
//
// # If the process dies
//
// The signer writes the cluster id to the key file, saves the records in the bucket, writes its
// .head file, collects the cosignatures, and commits the head, in that order. Any node can repeat
// each step, with the same tree or a larger one.
//
// # Legacy records
//
// A public version from before feature level 24 gets a second record with the same sums, because
// newer clients reject its first one. See migrate.go.
//
// # Disk space
//
// A record takes about 270 bytes if its path and version together are 60 bytes long.
package own
