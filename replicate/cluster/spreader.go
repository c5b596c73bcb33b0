package cluster

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// Spreader copies blobs, and the tiles that prove their records, to a quorum before publication.
type Spreader struct {
	Proofs Proofs // must be set before the first use

	raft *RaftLog

	mu sync.Mutex
	// proven is the set of versions whose proof tiles are already stored on a quorum, and need not
	// be sent again. It is guarded by mu.
	proven map[module.Version]bool
	// waiting maps each artifact that this node is fetching for peers to the IDs of those peers. It
	// is guarded by mu.
	waiting map[awaitedArtifact][]string
}

// awaitedArtifact is an artifact that peers wait for.
type awaitedArtifact struct {
	module.Version
	artifact.Kind
}

// addWaiter records that a peer is waiting for an artifact, until the returned function is called.
// [Spreader.Spread] prefers waiting peers when it chooses where to send the blob.
func (s *Spreader) addWaiter(w awaitedArtifact, node string) (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiting == nil {
		s.waiting = map[awaitedArtifact][]string{}
	}
	s.waiting[w] = append(s.waiting[w], node)

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.waiting[w], node)
		s.waiting[w] = slices.Delete(s.waiting[w], i, i+1)
		if len(s.waiting[w]) == 0 {
			delete(s.waiting, w)
		}
	}
}

// maxProven is the size at which the Spreader.proven cache is cleared. A version's artifacts are
// published in quick succession, so old entries are not needed.
const maxProven = 4096

// Spread starts copying a blob to a quorum of the voters. Call Wait on the result to collect their
// acks.
func (s *Spreader) Spread(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref,
	body io.ReaderAt) artifact.Spreading {
	// A voter accepts a blob only under a committed tree head.
	if _, need := s.raft.Members.SpreadTargets(); need > 0 && !man.Record.IsOwn() {
		record, err := s.Proofs.Commit(ctx, man.Record)
		if errors.Is(err, artifact.ErrNoQuorum) {
			return noopSpreading{err}
		}
		if err != nil {
			return noopSpreading{} // CommitWithTiles reports the reason, such as a fork
		}
		man.Record = record
	}

	head, err := uploadHeader(man, k)
	if err != nil {
		return noopSpreading{err}
	}

	// If the zip was evicted earlier, cancel its pending deletion. The acks must carry the seq of
	// that eviction, to show that they refer to the new copies and not to the evicted ones.
	var lastEviction int64
	if k == artifact.Zip {
		lastEviction, err = s.raft.Replica.Retention.Reclaim(ctx, man.Module)
	}
	// The version has been removed. Send nothing, and let CommitWithTiles report the reason.
	if errors.Is(err, artifact.ErrPolicy) {
		return noopSpreading{}
	}
	if err != nil {
		return noopSpreading{err}
	}

	s.mu.Lock()
	waiting := slices.Clone(s.waiting[awaitedArtifact{Version: man.Module, Kind: k}])
	s.mu.Unlock()
	send := func(ctx context.Context, m peer.Member) (artifact.Ack, error) {
		ack, err := s.send(ctx, m, head, ref, body)
		ack.Drop = lastEviction
		return ack, err
	}
	targets, need := s.raft.Members.SpreadTargets(waiting...)
	blob := watchedSpreading{spread(ctx, ref, targets, need, send), s.raft.Replica, time.Now()}
	if man.Record.IsOwn() {
		return blob
	}

	// Save a round trip by sending the tiles now. After a failure, CommitWithTiles sends them again.
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_ = s.spreadTiles(ctx, artifact.Publication{Manifest: man})
	}()
	return spreadingWithTiles{blob: blob, tilesDone: ctx.Done(), cancelTiles: cancel}
}

// watchedSpreading reports its result to the replica.
type watchedSpreading struct {
	*Spreading
	replica *replicate.Node
	began   time.Time
}

func (s watchedSpreading) Wait(ctx context.Context) ([]artifact.Ack, error) {
	acks, err := s.Spreading.Wait(ctx)
	s.replica.NoteCopy(s.began, err)
	return acks, err
}

// spreadingWithTiles is an [artifact.Spreading] of a blob and the tiles that prove its record.
type spreadingWithTiles struct {
	blob        artifact.Spreading
	tilesDone   <-chan struct{}
	cancelTiles context.CancelFunc
}

func (s spreadingWithTiles) Wait(ctx context.Context) ([]artifact.Ack, error) {
	defer s.cancelTiles()

	acks, err := s.blob.Wait(ctx)
	if err == nil {
		task.Await(ctx, s.tilesDone)
	}
	return acks, err
}

func (s spreadingWithTiles) Cancel() {
	s.cancelTiles()
	s.blob.Cancel()
}

// noopSpreading is a no-op [artifact.Spreading], used when a blob is not sent to any voter.
type noopSpreading struct{ err error }

func (s noopSpreading) Wait(context.Context) ([]artifact.Ack, error) { return nil, s.err }
func (s noopSpreading) Cancel()                                      {}

// uploadHeader returns the header that precedes a blob's bytes in an upload. The manifest in the
// header does not list the blob yet. It supplies the go.sum hash, with its proof, against which the
// receiver verifies the blob. The format is:
//
//	byte kind, uvarint length, manifest
func uploadHeader(man artifact.Manifest, k artifact.Kind) ([]byte, error) {
	enc, err := man.AppendBinary(nil)
	if err != nil {
		return nil, err
	}
	return codec.AppendString([]byte{byte(k)}, enc), nil
}

// maxManifest is the maximum size in bytes of an encoded manifest.
const maxManifest = 64 << 10

// readUploadHeader is the inverse of uploadHeader.
func readUploadHeader(r *bufio.Reader) (man artifact.Manifest, k artifact.Kind, err error) {
	kind, err := r.ReadByte()
	if err != nil {
		return man, 0, err
	}
	n, err := binary.ReadUvarint(r)
	if err != nil || n > maxManifest {
		return man, 0, fmt.Errorf("manifest of %d bytes: %v: %w", n, err, artifact.ErrMalformed)
	}

	enc := make([]byte, n)
	if _, err := io.ReadFull(r, enc); err != nil {
		return man, 0, err
	}
	if err := man.UnmarshalBinary(enc); err != nil {
		return man, 0, fmt.Errorf("%w: %w", err, artifact.ErrMalformed)
	}
	return man, artifact.Kind(kind), nil
}

// send sends a blob to one voter, which verifies it, makes it durable, and answers with an ack.
func (s *Spreader) send(ctx context.Context, m peer.Member, head []byte, ref artifact.Ref,
	body io.ReaderAt) (artifact.Ack, error) {
	r := io.MultiReader(bytes.NewReader(head), io.NewSectionReader(body, 0, ref.Size))
	// Timestamp the ack with this node's clock. Taking the time before sending ensures that the ack
	// never appears newer than the voter's write.
	at := time.Now()
	b, err := s.raft.call(ctx, m, peer.Request{
		Method: http.MethodPut,
		Path:   BlobPath(ref),
		Bulk:   true,
		Body:   r,
		Size:   int64(len(head)) + ref.Size,

		Progress: func(p stall.Progress) { stall.Advance(ctx, stall.Copying, p.Bytes, ref.Size) },
	})
	if err != nil {
		return artifact.Ack{}, err
	}

	var answer ack
	if err := json.Unmarshal(b, &answer); err != nil || answer.Node != m.ID {
		return artifact.Ack{}, fmt.Errorf("node %s sent an ack of node %q: %v", m.Name, answer.Node, err)
	}
	if last := stall.Latest(ctx).At; last.After(at) { // the ack of a slow copy must not expire on its way
		at = last
	}
	return artifact.Ack{Node: answer.Node, Starts: answer.Starts, Ref: ref, At: at}, nil
}
