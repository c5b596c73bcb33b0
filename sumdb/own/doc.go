// Package own makes a checksum database of the cluster's own log (go.dev/design/25530-sumdb): it
// signs heads, and answers clients.
//
// The log is one Merkle tree in the [Catalog], with private and public versions. Each [Key] gives
// it a name. Two names sign the same tree, so clients can move from one to the other. A head is two
// notes of the same size and root. The first is for the go command, the second for witnesses, which
// tell logs apart by the first line (c2sp.org/tlog-checkpoint):
//
//	go.sum database tree                              sum.example.com
//	1207                                              1207
//	dRgqg6bNjCv/HjgbQbR4FTQxb01x93qAiafZ4wW6HNI=      dRgqg6bNjCv/HjgbQbR4FTQxb01x93qAiafZ4wW6HNI=
//
//	— sum.example.com Az3grgda…                       — sum.example.com Az3grlgt…
//	                                                  — witness.example.org CMp+6LWB…
//
// # Why it does not fork
//
//   - A node signs only roots of applied entries. Raft never takes these back, so any node with the
//     key may sign, also two at a time. The leader does. Another node steps in if records stay
//     unsigned.
//   - Clients get committed heads only. Serving them needs no key, quorum or network.
//   - A restored or recovered cluster may lack records. It has a new id, and a key signs for one
//     cluster id only. The catalog and the key file both say which, because a backup can be older
//     than the key.
//   - With witnesses, the note for the go command is signed only after most of them have cosigned
//     the checkpoint. A restored cluster keeps a name if most witnesses cosign its last head again,
//     and none is known to be ahead.
//   - With a bucket, a head is signed only after its records are in the name's chain of segments
//     there. See below.
//   - Each node with the key writes the last head to a file beside the key file, if it can. That
//     file is the node's mark. After a rollback of the data directory, the log does not contain
//     that head. The node then signs nothing, and tells the other nodes, which stop too. Without a
//     mark and without witnesses, a rollback can fork the log.
//   - A head contains no timestamp, so all nodes sign the same text for the same tree.
//
// # The bucket
//
// The bucket is a witness that also keeps the records. A segment gets its number by a conditional
// write, and must extend the one before it. So all heads are prefixes of one chain, whichever
// cluster signs them.
//
//   - A restored cluster adopts the records that it lacks, and appends a segment with its own id.
//     The earlier cluster finds that segment in place of its next one, and stops. The restored
//     cluster does this only when it owns the prefix of the continuous backup, so a trial does not.
//   - The catalog binds a name to the bucket before the first segment, and then takes no other heads.
//     It releases the name only after a segment has ended the chain. So while the newest segment is
//     open, no client has a head beyond it. Only an operator can release it from a bucket that is gone.
//   - The key signs each segment, and each is stored twice. The bucket is trusted only to obey the
//     condition, and not to lose both copies of the newest segment.
//
// # If the process dies
//
// The signer writes the cluster id to the key file, saves the records in the bucket, writes its
// mark, collects the cosignatures, and commits the head, in that order. Any node can repeat each
// step, with the same tree or a larger one.
package own
