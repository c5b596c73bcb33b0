package gate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
)

// earlyFetch requests an artifact from the upstream while the version's record is still being
// looked up in the checksum database. If the upstream fails, the lookup is canceled. The methods
// deliver and stop may be called on a nil earlyFetch.
//
// An info or go.mod is fetched into memory, so the client waits only for the slower of the two
// requests. For a zip, earlyFetch only probes whether the upstream has it, and only if the checksum
// database is slow or has no record. Normally a zip is therefore requested only once. The probe
// asks for the zip and not its info, because some proxies refuse only zips.
type earlyFetch struct {
	kind artifact.Kind
	// lookupCtx is the context for looking up the record. It is canceled if the upstream fails,
	// because the record is then no longer needed.
	lookupCtx context.Context
	start     func() // starts the fetch; later calls do nothing
	cancel    context.CancelFunc
	// probeTimer starts probing the upstream for a zip if the lookup takes too long. It may be nil.
	probeTimer *time.Timer
	steps      *trace.Trace
	overlap    *trace.Overlap // with the lookup; nil for a zip, which is only probed
	done       chan struct{}  // closed when the fields below are final
	body       []byte
	source     string
	err        error
}

// SlowRecord is how long the fetch of a zip waits for the version's record before it also asks the
// upstream whether the zip is available. If it is not, the fetch fails without waiting for the
// record.
const SlowRecord = time.Second

// errFetchAgain means that the body was too large or truncated, and must be fetched again.
var errFetchAgain = errors.New("not to be taken from memory")

// newEarlyFetch sets up a fetch that can run concurrently with the lookup of the record. It returns
// nil if the record is already known. The caller must call stop on the result.
func (g *Gate) newEarlyFetch(ctx context.Context, mv module.Version, k artifact.Kind,
	current artifact.Manifest) *earlyFetch {
	if !current.Record.IsZero() {
		return nil
	}

	e := &earlyFetch{kind: k, done: make(chan struct{})}
	ctx, e.cancel = context.WithCancel(ctx)
	lookupCtx, cancelLookup := context.WithCancel(ctx)
	e.lookupCtx = lookupCtx

	fetchCtx, steps := trace.Branch(ctx)
	e.steps = steps
	e.start = sync.OnceFunc(func() { go e.run(fetchCtx, g.config.Upstream, mv, cancelLookup) })

	switch {
	case k != artifact.Zip:
		e.overlap = trace.BeginOverlap(ctx, steps)
		e.start()
	case !g.config.NoZipProbe:
		e.probeTimer = time.AfterFunc(SlowRecord, e.start)
	}
	return e
}

// run performs the fetch, and calls cancelLookup if the upstream fails.
func (e *earlyFetch) run(ctx context.Context, upstream Upstream, mv module.Version, cancelLookup func()) {
	defer close(e.done)
	defer func() {
		if p := recover(); p != nil {
			// Fall back to the regular fetch, which will hit the same panic and report it.
			e.err = errFetchAgain
		}
	}()

	e.err = ctx.Err()
	if e.err == nil {
		e.err = upstream.Open(mv).Fetch(ctx, e.kind, nil, e.read)
	}
	if e.upstreamError() != nil {
		cancelLookup()
	}
}

// read reads the response body into memory. It returns errFetchAgain if the body is a zip, is too
// large or is truncated.
func (e *earlyFetch) read(body io.Reader, size int64, source string) error {
	if e.kind.IsBlob(size) {
		return errFetchAgain
	}
	b, err := io.ReadAll(io.LimitReader(body, artifact.MaxInline+1))
	wrongSize := size >= 0 && int64(len(b)) != size
	if err != nil || len(b) > artifact.MaxInline || wrongSize {
		return fmt.Errorf("%w: %d bytes of %d, %v", errFetchAgain, len(b), size, err)
	}

	e.body, e.source = b, source
	return nil
}

// upstreamError returns the upstream's error, or nil. It must not be called until the fetch has
// ended.
func (e *earlyFetch) upstreamError() error {
	if errors.Is(e.err, errFetchAgain) {
		return nil
	}
	return e.err
}

// hasArrived reports whether the whole body is in memory. It does not wait.
func (e *earlyFetch) hasArrived() bool {
	select {
	case <-e.done:
		return e.err == nil
	default:
		return false
	}
}

// beginWait begins the step in which the request waits only for the fetch. A fetch that has outlasted
// the lookup gets the lookup's time too.
func (e *earlyFetch) beginWait(ctx context.Context) *trace.Span {
	select {
	case <-e.done:
		e.overlap.End(false)
	default:
		e.overlap.End(true)
	}
	return trace.Follow(ctx, e.steps)
}

// graceTime is how long the upstream may take to answer after the checksum database has failed. If
// neither responds, this node has probably lost its upstream access. Giving up early lets another
// node fetch the artifact.
const graceTime = 10 * time.Second

// awaitError waits for the upstream's response and returns its error, if any. It returns nil if
// timeout fires first.
func (e *earlyFetch) awaitError(ctx context.Context, timeout <-chan time.Time) error {
	defer e.beginWait(ctx).End()

	e.start()
	select {
	case <-e.done: // the fetch has finished or was canceled
		return e.upstreamError()
	case <-timeout:
		return nil
	}
}

// deliver waits for the body and passes it to [intake.accept]. If done is false, the caller must
// fetch the artifact again. This also happens if the body fails verification, so that the second
// fetch reports the failure and tries the next source.
func (e *earlyFetch) deliver(ctx context.Context, in *intake) (done bool, err error) {
	if e == nil {
		return false, nil
	}
	if e.kind == artifact.Zip {
		e.cancel() // the record is known, so a probe would only request the zip twice
		return false, nil
	}

	// There is no need to select on ctx, because canceling it also ends the fetch.
	waiting := e.beginWait(ctx)
	<-e.done
	waiting.End()

	if errors.Is(e.err, errFetchAgain) {
		return false, nil
	}
	if e.err != nil {
		return true, e.err
	}

	in.quiet = true
	err = in.accept(ctx, bytes.NewReader(e.body), int64(len(e.body)), e.source)
	in.quiet = false
	return !artifact.IsBadData(err), err
}

// stop cancels the fetch, if it is running, and waits for it to return.
func (e *earlyFetch) stop() {
	if e == nil {
		return
	}
	e.cancel()
	if e.probeTimer == nil || !e.probeTimer.Stop() {
		// Only the fetch's goroutine closes e.done, so make sure that it has been started.
		e.start()
		<-e.done
	}
}
