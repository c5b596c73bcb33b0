package replicate

import (
	"context"

	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// Network connects a node with its peers. It must authenticate both ends of each connection.
type Network interface {
	// Streams carries raft's messages. Its address is the default for Config.Self.Address.
	raftadapter.Streams

	// Forward passes body to [Proposer.Accept] on the leader, and returns the response.
	Forward(ctx context.Context, leader Member, body []byte) (answer []byte, err error)

	// TestLink returns an error unless packets of full size pass to a member and back. It must not
	// depend on that member's disk. connected reports whether a new connection was opened.
	TestLink(ctx context.Context, to Member) (connected bool, err error)

	// Running reports whether the process that registered as p is still responding at its address.
	Running(ctx context.Context, p catalog.Peer) bool
}
