package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// ErrTooFewAcks means that fewer than a quorum of the voters have acknowledged storing a blob. The
// caller should collect more acks and publish again. It wraps [artifact.ErrUnavailable].
var ErrTooFewAcks = fmt.Errorf("too few voters have stored the blob: %w", artifact.ErrUnavailable)

// maxAckAge is the age at which an ack stops counting towards the quorum. Nodes keep an
// acknowledged blob for much longer, so a blob cannot be cleaned up while its ack is valid.
const maxAckAge = time.Hour

// ackChecker enforces that a blob is published only after a quorum of the voters has stored it.
//
// An ack is a node's confirmation that a blob is durable on its disk. The publishing node collects
// the acks and sends them to the leader together with the command. An ack is valid if it is recent
// and comes from a current voter that has not restarted since.
type ackChecker struct {
	catalog *catalog.DB
	core    *raftCore
	boot    *boot
}

// withOwnAcks returns the publication's acks plus an ack from this node for each blob. The added
// acks are valid because the caller of ProposeManifest must already have stored the blobs locally.
func (c ackChecker) withOwnAcks(p artifact.Publication) []artifact.Ack {
	acks := slices.Clone(p.Acks)
	for _, ref := range catalog.BlobRefs(p.Manifest) {
		acks = append(acks, artifact.Ack{Node: c.core.id, Starts: c.boot.starts.Load(), Ref: ref, At: time.Now()})
	}
	return acks
}

// check returns an error unless a quorum of the voters has acknowledged each new blob in the
// publication. The leader calls it before appending the publication to the log.
func (c ackChecker) check(ctx context.Context, p artifact.Publication, acks []artifact.Ack) error {
	committed, err := c.catalog.Manifest(ctx, p.Manifest.Module)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	committedBlobs := catalog.BlobRefs(committed)
	for _, ref := range catalog.BlobRefs(p.Manifest) {
		if slices.Contains(committedBlobs, ref) {
			continue
		}
		starts, err := c.voterStarts()
		if err != nil {
			return err
		}
		if err := checkBlob(ref, acks, starts); err != nil {
			return fmt.Errorf("publish %s: %w", p.Manifest.Module, err)
		}
	}
	return nil
}

// voterStarts maps each current voter to the number of times it has been started, according to the
// catalog. For this node it uses the in-memory count, which may not be in the catalog yet.
func (c ackChecker) voterStarts() (map[string]uint64, error) {
	starts := map[string]uint64{}
	err := c.catalog.View(func(s catalog.Tx) error {
		for _, id := range c.core.voters() {
			p, _, err := s.Peer(id)
			if err != nil {
				return err
			}
			starts[id] = p.Starts
		}
		return nil
	})

	if _, ok := starts[c.core.id]; ok {
		starts[c.core.id] = c.boot.starts.Load()
	}
	return starts, err
}

// checkBlob returns an error unless a quorum of the voters has sent valid acks for ref. The starts
// map contains the number of times that each voter has been started, which is used to reject acks
// from before a restart.
func checkBlob(ref artifact.Ref, acks []artifact.Ack, starts map[string]uint64) error {
	holders := map[string]bool{}
	var rejections []string
	sentAt := newestAckTime(acks)
	for _, a := range acks {
		if a.Ref != ref {
			continue
		}
		if reason := checkAck(a, starts, sentAt); reason != "" {
			rejections = append(rejections, fmt.Sprintf("node %.100s %s", a.Node, reason))
			continue
		}
		holders[a.Node] = true
	}

	if need := len(starts)/2 + 1; len(holders) < need {
		return fmt.Errorf("%v: %d of %d voters have stored it, %d are needed: %s: %w",
			ref, len(holders), len(starts), need, strings.Join(rejections, "; "), ErrTooFewAcks)
	}
	return nil
}

// newestAckTime returns the latest timestamp among the acks, which is when the publisher sent them.
// The publisher timestamps all acks with its own clock and adds its own ack just before sending.
// Ages measured against this time are therefore not affected by clock skew between nodes.
func newestAckTime(acks []artifact.Ack) (newest time.Time) {
	for _, a := range acks {
		if a.At.After(newest) {
			newest = a.At
		}
	}
	return newest
}

// checkAck returns the reason why an ack does not count towards the quorum, or "" if it is valid.
func checkAck(a artifact.Ack, voters map[string]uint64, sentAt time.Time) string {
	starts, ok := voters[a.Node]
	age := sentAt.Sub(a.At)

	switch {
	case !ok:
		return "is not a voter"
	case starts != a.Starts:
		return fmt.Sprintf("acked in its start %d, but start %d is registered", a.Starts, starts)
	case age > maxAckAge:
		return fmt.Sprintf("acked %v before the publication", age.Round(time.Second))
	}
	return ""
}
