package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// Publisher wraps [replicate.Publisher]. To verify a version, a client needs some tiles (files of
// Merkle tree hashes) from the checksum database. Publisher copies these tiles to a quorum before
// it publishes the version, so that they survive even if this node is lost right afterwards.
type Publisher struct {
	replicate.Publisher
	Spreader *Spreader

	// Commit ensures that the Raft log contains the signed tree head against which the record was
	// verified.
	Commit func(ctx context.Context, record artifact.Record) (artifact.Record, error)
	// Tiles returns the encoded tiles to send along with a record. Peers pass them to
	// [SumDBs.Hold].
	Tiles func(record artifact.Record) []byte
}

// Publish copies the tiles to a quorum and then publishes the version. Records in the cluster's own
// log need no tiles, because their proofs come from the catalog.
func (p Publisher) Publish(ctx context.Context, pub artifact.Publication) (artifact.Manifest, error) {
	if pub.Manifest.Record.IsOwn() {
		return p.Publisher.Publish(ctx, pub)
	}

	// Make sure that the record's tree head is committed. It may not be, if the record was verified
	// while the cluster could not commit.
	r, err := p.Commit(ctx, pub.Manifest.Record)
	if err != nil {
		return artifact.Manifest{}, fmt.Errorf("record of %s: %w", pub.Manifest.Module, err)
	}
	pub.Manifest.Record = r

	if err := p.Spreader.spreadTiles(ctx, pub.Manifest, p.Tiles); err != nil {
		return artifact.Manifest{}, err
	}
	fault.Point(fault.TilesSpread)
	return p.Publisher.Publish(ctx, pub)
}

// spreadTiles blocks until a quorum has stored the tiles that prove the manifest's record.
func (s *Spreader) spreadTiles(ctx context.Context, man artifact.Manifest, tiles func(artifact.Record) []byte) error {
	s.mu.Lock()
	alreadySpread := s.proven[man.Module]
	s.mu.Unlock()
	if alreadySpread {
		return nil
	}

	if err := s.sendTiles(ctx, man, tiles); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proven == nil || len(s.proven) >= maxProven {
		s.proven = make(map[module.Version]bool)
	}
	s.proven[man.Module] = true
	return nil
}

func (s *Spreader) sendTiles(ctx context.Context, man artifact.Manifest, tiles func(artifact.Record) []byte) error {
	targets, need := s.raft.Members.SpreadTargets()
	if need == 0 {
		return nil
	}
	encodedManifest, err := man.AppendBinary(nil)
	if err != nil {
		return err
	}
	encodedTiles := tiles(man.Record)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes := make(chan error, len(targets))
	// A request is small, with at most two tiles. So send it to all voters at once, and wait only
	// for the fastest.
	for _, m := range targets {
		go func() { outcomes <- s.sendTilesTo(ctx, m, encodedManifest, encodedTiles) }()
	}

	var errs []error
	for held := 0; held < need; {
		if len(targets)-len(errs) < need {
			return fmt.Errorf("the proof of %s is on the disks of too few voters: %w: %w",
				man.Module, errors.Join(errs...), artifact.ErrNoQuorum)
		}
		select {
		case err := <-outcomes:
			if err != nil {
				errs = append(errs, err)
			} else {
				held++
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// sendTilesTo asks a voter to store the tiles that prove an encoded manifest's record, and waits
// until it has. Each tile included in the request saves the voter a round trip to fetch it. Older
// releases lack the route that accepts tiles, so they get only the manifest and fetch the tiles
// themselves.
func (s *Spreader) sendTilesTo(ctx context.Context, m peer.Member, manifest, tiles []byte) error {
	post := func(path string, body []byte) error {
		_, err := s.raft.call(ctx, m, peer.Request{Method: http.MethodPost, Path: path, Body: bytes.NewReader(body)})
		return err
	}

	err := post("/v1/hold/"+strconv.Itoa(len(tiles)), slices.Concat(tiles, manifest))
	if errors.Is(err, errUnknownRoute) {
		return post("/v1/hold", manifest)
	}
	return err
}
