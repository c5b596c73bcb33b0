// Package cluster coordinates the nodes of a cluster outside the Raft log. It decides which node
// fetches from the upstream, from which peer a node pulls a blob, and which voters must store a
// blob before it is published. [New] builds and connects the parts.
//
// # Statuses
//
// Nodes exchange a [Status] in JSON every second or two. An absent field means "unknown", because
// older releases omit newer fields. [Members] keeps the latest status of each member in memory, so
// reading a status never waits for a peer.
//
// # Decisions based on statuses
//
//   - [Owners]: one node fetches from the upstream, and the others send their requests to it.
//     Distant zones each have their own owner for small files.
//   - [Route]: one node of a zone pulls a blob from another zone, and its neighbours pull from it.
//   - [Members.SpreadTargets]: the voters that get a blob before it is published.
//   - [Holders]: the members that hold a module version.
//   - [WANLimit]: the rate of background pulls from other zones.
//   - [Members.Health]: whether a peer responds, and whether it is fit to lead.
//   - [Observer]: a [View] of the whole cluster and its problems, for operators.
//
// # Distance
//
// A node is distant if the round trip to it exceeds 10 ms ([peer.IsDistant]). Code that only
// overlaps waiting runs at any distance. The branches below have a cost, such as more requests or
// more log entries, so they depend on distance. Tests on loopback do not take them.
//
// If a member in another zone is distant ([Members.Distant]):
//
//   - owners.go: each zone fetches small files itself, and the leader's zone fetches the zips.
//   - listings.go: a module's first list is committed in the background.
//   - publisher.go: a follower sends tiles and proposal to a distant leader in one request.
//   - warm.go: connections for blobs to distant voters stay open.
//   - Package ownsumdb appends a public record to the private checksum database during its
//     publication.
//
// Package peer polls a distant node half as often, in any zone, to save traffic.
//
// # Round trips between zones
//
// A stored version needs no other zone. For a new public version, a client waits for the upstream
// and for the following number of round trips between zones. The table assumes three zones with one
// voter each, and its columns say which node gets the request. The nonvoter is outside the leader's
// zone.
//
//	request                                               leader  other voter  nonvoter
//	an uncached list or @latest, a 404, a lookup          0       0            0
//	the .info or go.mod, whichever is requested first     2       1            2
//	the other of these two files                          1       1            2
//	a zip, plus its transfer time                         2       2            3
//	in addition, if a zip or lookup needs a new tree head 1       1            2
//
// Under a new tree head, a voter that must fetch tiles for the consistency proof adds one more.
// Concurrent requests do not wait for each other. With five voters, a commit takes one to two round
// trips more outside the leader's zone. With a private checksum database, the lookup of a new
// version waits until the cluster has signed its record, about one round trip after the go.mod is
// committed. If the owner of a private module is in another zone, a new version of it takes more
// round trips than the table shows. Nodes without a zone count as one zone.
//
// # Requests between nodes
//
//   - [RaftLog] asks the leader for its commit index.
//   - [Asker] sends requests to owners, and [Puller] pulls blobs along a [Route].
//   - [Spreader] copies blobs and tiles to a quorum, and then [Publisher] publishes.
//   - [Cluster.Serve] answers these requests.
//
// # Promises
//
//   - If two nodes disagree on which nodes are reachable, both may fetch the same artifact. They
//     never wait for each other.
//   - A slow or frozen node delays others only for seconds ([Members.WhileAlive], [Speed]).
//   - If there is no quorum, and only unreachable nodes have a stored zip, a node waits 6 to 15 s
//     for them, and then fetches it from the upstream. If that fails, the client gets 503.
//   - If a node loses upstream access, or gets 401, 403 or 407 for every request, other nodes fetch
//     for it once it has detected that. If none is reachable, new versions get 503.
//   - If the upstream of an owner stops responding, the other nodes stop waiting for the requests
//     that they have already sent to that owner.
//   - A member is reported as complete up to time T only if it stores every artifact committed by
//     T. This does not depend on the member's own clock ([CommitPoint]).
//   - A number that no node has reported is omitted from a [View] rather than shown as 0.
//
// The package stores nothing on disk. After a restart, a peer's status is unknown until the peer
// responds.
package cluster
