// Package continuous implements the continuous backup that --bucket enables. The leader's [Writer]
// copies the catalog, the blobs and the tiles to a bucket. [WriteCatalog] reads the catalog back.
//
// # Objects
//
//	modmirror-continuous   the marker: a cluster id, and the number of a recent segment
//	log/<number>           a segment: committed entries of the Raft log (segment.go)
//	log/<word>-<id>        a note from one cluster to another (notes.go)
//	catalog/<number>-<id>  a base: a whole catalog with a checksum, compressed with gzip
//	blobs/sha256/ab/<hex>  a blob, as in a data directory
//	sumdb/<name>/tile/8/…  a tile, as in a data directory
//	ledger/<number>-<id>-… the download history (ledger.go)
//
// The segments form a single sequence, called the chain. It is numbered from 1 without gaps, across
// all clusters that have used the bucket prefix. Each segment is written once, with a conditional
// write. It refers to a base, and records the segment after which replay on top of that base
// starts. Every segment is therefore a restore point, which the API calls a moment. A base becomes
// part of the backup only once a segment refers to it.
//
// # Promises
//
//   - The newest segment decides which cluster owns the prefix, see [Owner]. Another cluster takes
//     over automatically only if it was restored or recovered from the owner, lacks none of the owner's
//     versions and tokens, and the owner does not contest the takeover. Other cases require
//     [Writer.TakeOver]. The old owner then stops.
//   - A cluster that starts from older data reapplies the revocations, removals, blocks and policy
//     found in the bucket, unless the operator has restored an earlier moment of that bucket.
//   - A cluster that cannot catch up with the bucket reports it as a second history (sighting.go).
//   - A cluster that may be a clone asks whether the prefix is in use before it writes there.
//   - The status reports lost objects even after they have been uploaded again.
//   - The writer reads every object back before it relies on it.
//   - A missing or damaged object is an error. The reader never returns an older catalog instead.
//     The exception is segments newer than the marker, which cover the last minute: if the cluster
//     is lost too, their loss goes undetected.
//   - Commits and downloads never wait for the bucket.
//
// # Requests
//
// The costs in docs/performance.md are computed from these requests to the bucket:
//
//	a new zip                           1 PUT, 2 GET
//	a tile, about two per new version   1 PUT, 1 GET
//	a segment, at most one in 4 s       1 PUT, 1 GET, 1 LIST, later 1 DELETE
//	the marker, at most once in 30 s    1 PUT, 1 GET
//	the ledger, at most once in 30 s    1 PUT, 2 GET, later 1 DELETE
//	8 MiB of the daily base             1 PUT
//	a cache miss, or a drop of a zip    1 GET
//	the scrub                           1 LIST per 1,000 objects, up to 1,000 GET of blobs,
//	                                    1 GET for the base and for each segment after it
//	the daily listing of tiles          up to 281 LIST
//	the hourly search for old segments  about 20 GET, 10 LIST
//	an idle cluster                     1 LIST in 8 s
package continuous
