// Package peer lets the nodes of a cluster find, authenticate and talk to each other.
//
// # The port
//
// A node has one port for other nodes. It speaks TLS 1.3 with certificates on both ends. The ALPN
// protocol (RFC 7301) gives the purpose of a connection:
//
//	modmirror-raft/1  a Raft stream: a handshake in frames, then Raft's own protocol
//	h2                control: small requests and responses
//	http/1.1          bulk: large bodies; the window of an HTTP/2 stream is too small for a WAN
//
// Certificates are derived from the cluster token, 256 random bits:
//
//	modmirror-cluster-1.AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8.cce781a3
//
// The middle part is the secret in base64url. The last part is a checksum: the first four bytes of
// the SHA-256 of the text before the last dot. HKDF-SHA256 (RFC 5869, no salt, info "modmirror
// cluster authority 1") turns the secret into the ed25519 seed of a certificate authority, the same
// on all nodes. Each node issues itself a leaf certificate when it starts. The leaf is valid at any
// time, so connections do not depend on clocks.
// Alternatively, the operator may supply certificate files: see [FromFiles].
//
// The client sends the server name (SNI) token-<fingerprint>.modmirror.internal, or
// files.modmirror.internal if it uses certificate files. This lets the server report a token
// mismatch too, even though the client aborts the handshake before sending its certificate.
//
// # The handshake
//
// After TLS, each end identifies itself with a [Hello]. On a Raft stream, the hello is sent as a
// frame: a four-byte length followed by JSON. Here are a request and two possible answers, without
// optional fields:
//
//	00 00 00 41 {"to":"NODE2","hello":{"cluster":"C","node":"NODE1","boot":"B1"}}
//	00 00 00 34 {"hello":{"cluster":"C","node":"NODE2","boot":"B2"}}
//	.. .. .. .. {"hello":{...},"refused":{"class":"removed","text":"node NODE1 was removed from cluster C: ..."}}
//
// HTTP uses the three headers below. Every message carries the sender's hello. A request for a
// particular node also names that node. A refusal carries its class in a header and the reason in
// the body.
//
//	Modmirror-Hello: eyJjbHVzdGVyIjoiQyIsIm5vZGUiOiJOT0RFMSIsImJvb3QiOiJCMSJ9
//	Modmirror-To: NODE2
//	Modmirror-Refused: removed
//
// Nodes of different clusters may only read each other's [HistoryPath].
//
// A [Refusal] has a class, and a text that says what is wrong and what to do. Both ends get it, and
// the refusing node logs it. If the TLS handshake itself fails, the dialer derives the text from
// the TLS alert.
//
// # Promises
//
//   - A caller without the token, or a certificate of the operator's authority, gets no further
//     than TLS. A caller that has either is trusted to identify itself.
//   - A stream or response comes from the expected node of the same cluster. Otherwise the error
//     names the node that answered.
//   - A second process with the same node id is refused, as long as the first is reachable.
//   - A node without a cluster can only take part in founding one, or ask to join.
//   - Handshakes have a deadline. If more than 64 are in progress, the oldest is closed. Connections
//     are limited per certificate and host, and in total. A bulk transfer may stall for 30 seconds.
//
// # Founding a cluster
//
// Nodes without a cluster repeatedly poll each other's state (GET /v1/form). If any node is in a
// cluster, they join it. Otherwise a node that expects N founders looks for N-1 other nodes that
// can reach it, also expect N, and have not accepted a proposal. If its own id is the lowest, it
// proposes a cluster of the N nodes with the lowest ids, under a random cluster id (POST
// /v1/form/propose). A node accepts by writing and fsyncing a file:
//
//	{"format": 1, "node": "NODE2", "state": "accepted", "proposal": {"cluster": "C", "expect": 3, "servers": [...]}}
//
// It accepts no other proposal until the proposer withdraws this one; there is no timeout. When all
// N have accepted, the proposer writes the state "formed", which founds the cluster. Two proposals
// that share a node cannot both succeed. They always share one if N is more than half of all nodes,
// so [Form] founds no cluster if --join has more addresses than that allows.
//
// A proposer saves its own acceptance before it sends the proposal, and deletes it before it
// announces a withdrawal. A node can therefore also treat the proposal as withdrawn if polling
// shows that the proposer no longer has it. The poll must have started after the node accepted,
// because an earlier response may predate the proposal.
//
// # Crashes
//
// Each step is written to disk before it is announced, so a crash before the write has no effect. A
// node that crashes after the write resumes as follows:
//
//   - After its own acceptance, a proposer sends the same proposal again, even if all had accepted.
//   - After its acceptance, any other node accepts the same proposal again, and no other.
//   - After "formed", Form returns that cluster on each start. The others learn of it by polling.
//   - After a withdrawal, the proposal is void. The others learn that by polling too.
//
// If a proposer loses its disk, its proposal can never be withdrawn. The nodes that accepted it
// wait, and log which node they wait for and which file to remove.
package peer
