// Package sumdb verifies the records of a checksum database, and serves /sumdb/<name>/… from
// verified data. An unmodified go command with the default GOSUMDB can thus verify modules through
// the mirror, even offline.
//
// # Protocol
//
// A checksum database is an append-only log of records in a Merkle tree (go.dev/design/25530-sumdb,
// RFC 6962 section 2). It answers /lookup/<module>@<version> with the record's id, its text (go.sum
// lines), a blank line and a signed tree head (c2sp.org/tlog-checkpoint):
//
//	0
//	golang.org/x/text v0.3.0 h1:g61tztE5qeGQ89tm6NTjjM9VPIm088od1l6aSorWRWg=
//	golang.org/x/text v0.3.0/go.mod h1:NqM8EUOU14njkJ3fqMW+pc6Ldnwhi/IjpwHt7yyuwOQ=
//
//	go.sum database tree
//	66385784
//	dRgqg6bNjCv/HjgbQbR4FTQxb01x93qAiafZ4wW6HNI=
//
//	— sum.golang.org Az3grgdaBaBY…
//
// /tile/8/<level>/<n>[.p/<width>] contains hashes of the tree, 256 in a full tile. /latest is the
// newest head. /supported tells a client whether a proxy serves the database.
//
// The partial tiles of a tree are its right edge. They widen as the tree grows. Tiles are "in the
// shape of" a tree if they have the widths that they have in that tree. For example, tile 1 of
// level 0 has 44 hashes in a tree of 300 records, and 144 in a tree of 400. A new client is one
// without cached tiles.
//
// # Promises
//
//   - Only [artifact.Record.Check] accepts a record: an inclusion proof against a signed head.
//   - Sums come only from the record's text, which must have both lines for exactly that version.
//     A record that also has lines of another module or version is refused.
//   - Answers are rebuilt from the checked parts. Extra text is dropped.
//   - A tile is stored only after it is authenticated against a head that is consistent with the
//     committed one. A bad tile is fetched again from another source. Tiles are unsigned, so a bad
//     tile is never evidence of a fork.
//   - The head moves only by a checked consistency proof. Two signed heads that contradict each
//     other are a fork. The evidence is committed, and until an operator acknowledges it, only
//     stored records are served. Afterwards a source that shows the acknowledged head is skipped.
//     Any other head from the rejected history counts as a new fork.
//   - Errors are not cached. A 404 is cached for two seconds.
//   - A record counts as committed only if the [Catalog] has its head. Otherwise it is verified all
//     the same, and served with "Modmirror-Committed: false" and "no-store".
//   - Every response, wait, queue, cache and number of goroutines is bounded. A client that
//     disconnects does not cancel a lookup that others wait for.
//   - The name of a private module is never sent to a source.
//
// # Anchors
//
// A lookup may be answered with any signed head that covers the record. A client with a newer tree
// checks that head with tiles in the shape of its own tree, which an offline mirror may lack. Full
// tiles fit every tree, so an old head whose edge has since become full is the better answer.
//
// If the newest head has N records, the anchor is the newest committed head A with A>>16 < N>>16:
// its edge is full on levels 0 and 1. The deep anchor has A>>24 < N>>24, so level 2 is full too. An
// answer uses the first of deep anchor, anchor and newest head that covers the record and whose
// tiles are stored here. Failing that, it uses an older head.
//
// # Signatures
//
// A database may sign a head with several keys, and a client may trust any one of them. The mirror
// trusts only [Config.Key]. It keeps and serves the other signatures that bear the database's name
// in a note of at most 8 KiB, and verifies none but the second signature. It drops those with other
// names. Heads are compared by their trees, so different signatures are never a fork. A [Proof] has
// only the signature of [Config.Key].
//
// An old head cannot be signed again. If an anchor lacks a key of the newest heads, a head just before
// it that has the key takes its place. After a key appears, there is no such anchor until the next
// multiple of 1<<16 records, and no deep one until that of 1<<24.
//
// While there is neither, no head suits both a client with the new key and one whose tree has passed
// that multiple. The latter requests the full tiles above the head's last record, and only a source
// has them. So an offline mirror keeps its old anchors until then. Any other mirror serves the new
// key at once, if possible with the newest head A with A>>8 < N>>8.
//
// # The second signature
//
// sum.golang.org also signs with an ML-DSA-44 key, and Go 1.26.12, 1.27.5 and later require both
// signatures. The mirror verifies the second one whenever it opens a note, and drops an invalid one.
// That includes the notes in the [Catalog], so it makes no difference how a head has arrived, or
// which release has stored it. The catalog checks only the first signature, as all releases do.
//
// A head with the second signature is preferred to any head without it, also by an offline mirror.
// If the newest head lacks it, see [DB.LacksSecondSignature] and secondsearch.go.
//
// # Many nodes
//
// The nodes share the [Catalog], which may lag on any of them. Each has its own [TileStore]. A
// client may get a head from one node and ask another for its tiles. These rules make that work:
//
//   - On each node, [DB.Run] stores the tiles of every committed record and the edge of every
//     committed head, in the shape of the newest. A cursor file and [Status] show the progress.
//   - A missing tile is fetched on demand: from peers, then proxies, then the database. For a record
//     that is new to the cluster, peers come last.
//   - Before a node gives up on a record or tile, it lets its catalog catch up ([Config.Sync]).
//   - If that fails, a peer's newer head is proven and used for tiles, without a commit.
//
// A record beyond the committed head is verified against the signed head that came with it. That head
// is proven consistent with the committed head and the other pending heads, so only a fork can
// contradict it. It is committed with the record's version, or before a client's lookup is answered.
// If that lookup finds no quorum, [DB.Run] commits the head later. A restart forgets pending heads,
// and their records are looked up again.
//
// One node looks a version up for its zone or the whole cluster ([Config.Owner]). If that node
// fails, each node does its own lookup. Peers are verified like any other source. A 404 from a peer
// is trusted only if that peer is the owner.
//
// # Without a source
//
// An operator can bring a head, tiles and records to an offline mirror: see [DB.OfferTiles] and
// [DB.OfferRecord]. To prove a newer head consistent, the mirror needs the tiles on the committed
// head's right edge, in the shape of the newer tree.
//
// # Crashes
//
// The steps for a new record are: look it up, authenticate its tiles, fsync them, and commit it,
// together with its head if that is new (publish.go). Each step leaves valid data, which the next
// lookup reuses. The cursor is written after the tiles that it covers, so a stale one only repeats
// work. A tile is written to a temporary file, fsynced and renamed, and then its directory is
// fsynced. [OpenTiles] removes leftover temporary files.
//
// # Disk space
//
// Tiles take about 12 KiB per stored version, and never more than the whole database. A database
// of 72 million records has 281,000 tiles.
//
// # Subpackages
//
//	own        the cluster's own checksum database
//	witness    cosignatures for its tree heads
//	edgecopy   an edge's verified copy of its centre's own checksum database
//	sumdbtest  a fake checksum database
package sumdb
