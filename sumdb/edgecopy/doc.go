// Package edgecopy serves a verified copy of the checksum database that another cluster, the
// centre, signs (go.dev/design/25530-sumdb). It has no signing key, and does not trust the centre's
// answers.
//
// The centre may sign its log under several database names. Each has a separate copy, in a
// directory named after the hash of its key:
//
//	1a2b3c4d/head               the newest signed head and checkpoint
//	1a2b3c4d/tile/8/0/000       all hash tiles; see [sumdb.TileStore]
//	1a2b3c4d/lookup/9f/86d0…    the answer to a lookup, by the SHA-256 of module@version
//	1a2b3c4d/evidence/          two heads that contradict each other
//
// Data that a request needs is fetched on demand. In the background, [DB.Run] fetches the newest
// head, the remaining tiles, and the records of all stored versions, so that the copy keeps working
// while the centre is unreachable.
//
// # Promises
//
//   - The head only advances, and only with a valid consistency proof. A conflicting head is
//     refused, and the evidence is kept. Stored records stay available.
//   - A record is served only after its inclusion proof is checked, even if it is read from disk.
//   - A record's sums must match those that this node has independently verified for the version.
//   - A tile is stored only after it is authenticated. Data tiles, and tiles beyond the head, are
//     passed on unchecked and are not kept. A client checks them against its own head.
//   - Requests are served even if the disk is full. Heads and tiles are then kept in memory until
//     they can be written.
//
// # Heads in answers
//
// A lookup is answered with the head that the centre sent with the record, not with the newest one.
// A client keeps the newest head that it has seen, and asks for the tiles of that tree. If its next
// request reaches another edge while the centre is down, that edge is more likely to have the tiles
// of an older head.
//
// # Crashes
//
// Tiles are fsynced before their head. Records are not fsynced: a damaged one fails its check, and
// is fetched again.
package edgecopy
