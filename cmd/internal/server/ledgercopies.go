package server

import (
	"context"
	"time"

	"modmirror/cmd/internal/feature/ledger"
	"modmirror/replicate/backup/continuous"
)

// newLedgerCopier returns the part that copies the download history between the nodes.
func newLedgerCopier(n *Node) *ledger.Copier {
	c := &ledger.Copier{Recorder: n.rules.recorder, Members: &n.members, WAN: n.storage.peers.WAN, IsLeader: n.isLeader}
	if n.role.isPrimary { // an edge has no peers
		n.parts.onRun(c.Run)
	}
	return c
}

// ledgerForBucket returns the download history for the continuous backup.
func ledgerForBucket(n *Node) *continuous.Ledger {
	losses := &ledger.Losses{Replica: n.replica}
	return &continuous.Ledger{
		Copies: n.rules.recorder.Copies(),
		Departed: func(ctx context.Context) ([]string, error) {
			return losses.RemovedSince(ctx, n.members.Now().Add(-time.Duration(n.config.Ledger.Keep)))
		},
	}
}
