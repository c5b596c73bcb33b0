package transfer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/bulk"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
)

const (
	maxBulkAnswers = 4                     // maximum number of concurrent bulk responses
	bulkWait       = 5 * time.Second       // how long a bulk request may queue before it is refused
	bulkBuffer     = 128 << 10             // size of the write buffer
	bulkYield      = 20 * time.Millisecond // how long each write may yield to client requests
)

// Server handles blob requests from peers. It is safe for concurrent use.
type Server struct {
	puller       *Puller
	reportDamage func(artifact.Digest, error)
	busy         func() bool

	// relays and backgroundRelays limit the concurrent calls of [Server.Relay], which pulls a blob
	// on behalf of a peer. If relays shared a limit with the pulls that clients trigger, two nodes
	// could deadlock: each could fill its slots with pulls that wait for a relay on the other.
	// Background relays are limited separately, so that they do not delay clients.
	relays, backgroundRelays task.Semaphore
	bulkAnswers              task.Semaphore
}

// NewServer returns a Server. It calls damaged for each damaged blob that it finds. busy must
// report whether the node is answering clients.
func NewServer(p *Puller, damaged func(artifact.Digest, error), busy func() bool) *Server {
	zips := p.config.Flights.MaxZipFetches
	return &Server{
		puller:           p,
		reportDamage:     damaged,
		busy:             busy,
		relays:           make(task.Semaphore, zips),
		backgroundRelays: make(task.Semaphore, zips),
		bulkAnswers:      make(task.Semaphore, maxBulkAnswers),
	}
}

// Admit verifies and stores a blob that a peer sends; see [gate.Gate.Admit].
func (s *Server) Admit(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref,
	body io.Reader, source string) error {
	config := &s.puller.config

	// Once other voters have formed the quorum, a pull can get the rest from a faster source.
	isPublished := func(int64) bool {
		current, _ := config.Manifest(ctx, man.Module)
		return current.Ref(k) == ref
	}
	return config.Gate.Admit(ctx, man, k, ref, gate.Delivery{Body: leaveIfSlow(body, isPublished), Source: source})
}

// OpenBlob opens a blob for a peer. The first time that this process opens a blob, it reads the
// whole blob and checks its digest. The error matches [io/fs.ErrNotExist] if the blob is missing or
// damaged.
func (s *Server) OpenBlob(ctx context.Context, ref artifact.Ref) (*os.File, error) {
	f, err := s.puller.config.Store.OpenContext(ctx, ref)
	if errors.Is(err, artifact.ErrDamaged) {
		s.reportDamage(ref.Digest, err)
		err = fmt.Errorf("%v: %w", err, fs.ErrNotExist)
	}
	return f, err
}

// OpenInBucket downloads a blob from the bucket to a temporary file, and checks its digest. Backups
// and indexing read many blobs only once, so the blob is not added to the store. Config.Bucket must
// be set. background is nil if a client waits for the blob.
func (s *Server) OpenInBucket(ctx context.Context, ref artifact.Ref,
	background *artifact.Background) (t gate.Temporary, err error) {
	c := &s.puller.config
	release, err := s.backgroundRelays.Take(ctx)
	if err != nil {
		return t, err
	}
	defer release()

	const confirmed = false // also search the bucket prefixes that the cluster used previously
	err = c.Bucket.get(ctx, confirmed, ref, background, func(body io.Reader, _ string) (err error) {
		t, err = c.Gate.Temporary(ctx, ref, body, withBodyPacer(nil, body))
		return err
	})
	if err != nil {
		return t, fmt.Errorf("read %v from the bucket: %w", ref, err)
	}
	return t, nil
}

// GiveBulk writes the answer to a peer's request for many blobs at once; see [bulk.ParseRequest].
// After an error the answer is incomplete, and the caller must abort the connection.
func (s *Server) GiveBulk(ctx context.Context, refs []artifact.Ref, w io.Writer) error {
	select {
	case s.bulkAnswers <- struct{}{}:
		defer s.bulkAnswers.Release()
	case <-time.After(bulkWait):
		return fmt.Errorf("this node is already sending blobs to %d peers: %w", maxBulkAnswers, artifact.ErrUnavailable)
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	out := bufio.NewWriterSize(&yieldingWriter{ctx: ctx, busy: s.busy, w: w}, bulkBuffer)
	for _, ref := range refs {
		if err := s.writeBlob(ctx, ref, out); err != nil {
			return err
		}
	}
	return out.Flush()
}

func (s *Server) writeBlob(ctx context.Context, ref artifact.Ref, out *bufio.Writer) error {
	f, err := s.OpenBlob(ctx, ref)
	if err == nil {
		defer f.Close()
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, fs.ErrNotExist):
		return out.WriteByte(bulk.Absent)
	case err != nil:
		return out.WriteByte(bulk.Later)
	}

	if _, err := out.Write(bulk.AppendPart(nil, ref)); err != nil {
		return err
	}
	if n, err := io.Copy(out, io.LimitReader(f, ref.Size)); err != nil || n < ref.Size {
		return fmt.Errorf("read %v: %d bytes: %w", ref, n, errors.Join(err, artifact.ErrUnavailable))
	}
	return nil
}

// yieldingWriter delays each write by up to bulkYield while the node is busy serving clients.
type yieldingWriter struct {
	ctx  context.Context
	busy func() bool
	w    io.Writer
}

func (y *yieldingWriter) Write(p []byte) (int, error) {
	if err := task.GiveWay(y.ctx, y.busy, bulkYield, bulkYield/10); err != nil {
		return 0, err
	}
	return y.w.Write(p)
}

// Relay pulls a published blob on behalf of a peer in this zone, and returns when it is stored. The
// pull continues if ctx is cancelled, and a later call joins it. The error matches
// [artifact.ErrUnavailable] if the blob is not yet in this node's catalog.
//
// Relaying lets a blob cross a zone boundary only once: [Peers] chooses one relay node, and the
// rest of the zone pulls from there. A relay never asks another relay, so if two nodes choose each
// other, both pull the blob.
func (s *Server) Relay(ctx context.Context, w artifact.Want) error {
	puller := s.puller
	config := &s.puller.config
	man, err := config.Manifest(ctx, w.Module)
	if err != nil {
		return artifact.NotAbsent(err)
	}
	if !w.Kind.IsBlob(w.Ref.Size) || man.Ref(w.Kind) != w.Ref {
		return fmt.Errorf("%s %s: this node's catalog does not name %v: %w",
			w.Module, w.Kind, w.Ref, artifact.ErrUnavailable)
	}

	if config.Store.DurableIntact(ctx, w.Ref) == nil {
		return nil
	}
	if !puller.HasSources() {
		return fmt.Errorf("this node has no other nodes to query: %w", artifact.ErrUnavailable)
	}
	if err := config.Store.Err(); err != nil {
		return err
	}

	w.Relayed = true
	key := "relay "
	budget := config.Flights.ZipBudget
	slots := s.relays
	if w.Background != nil {
		key, slots = "relay in the background ", s.backgroundRelays
		budget = refillBudget
	}

	ctx, cancel := config.Gate.WhileWriting(ctx)
	defer cancel()
	job := config.Flights.Job(key+w.Ref.Digest.String(), budget, slots)
	job.Wait = flight.UntilDone
	_, _, err = flight.Do(ctx, job, func(ctx context.Context) (any, error) {
		switch {
		case config.Store.DurableIntact(ctx, w.Ref) == nil:
			return nil, nil
		case w.Background != nil:
			return nil, puller.pull(ctx, man, w, puller.paceBackground)
		}

		puller.clientPulls.Add(1)
		defer puller.clientPulls.Add(-1)
		return nil, puller.pull(ctx, man, w, nil)
	})
	return err
}
