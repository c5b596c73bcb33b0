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
)

// earlyFetch asks the upstream for an artifact during the lookup of its record. If the upstream fails,
// the lookup is canceled. The methods admit and drop accept a nil earlyFetch.
//
// An info or go.mod is fetched into memory, so the client waits only for the slower of the two
// requests. For a zip, earlyFetch only probes whether the upstream has it, and only if the checksum
// database is slow or has no record. So a normal zip costs one request. The probe asks for the zip
// and not its info, because some proxies refuse only zips.
type earlyFetch struct {
	kind artifact.Kind
	// needed is the context for looking up the record. It is canceled if the upstream fails,
	// because the record is then no longer needed.
	needed context.Context
	begin  func() // starts the fetch; later calls do nothing
	cancel context.CancelFunc
	// slow starts probing the upstream for a zip if the lookup takes too long. It may be nil.
	slow   *time.Timer
	done   chan struct{} // closed when the fields below are final
	body   []byte
	source string
	err    error
}

// SlowRecord is how long the lookup of a record may take before the upstream is probed for a zip.
const SlowRecord = time.Second

// errNotEarly means that the body was too large or truncated, and must be fetched again.
var errNotEarly = errors.New("not to be taken from memory")

// askEarly sets up a fetch that can run concurrently with the lookup of the record. It returns nil
// if the record is already known. The caller must call drop on the result.
func (g *Gate) askEarly(ctx context.Context, mv module.Version, k artifact.Kind, have artifact.Manifest) *earlyFetch {
	if !have.Record.IsZero() {
		return nil
	}

	e := &earlyFetch{kind: k, done: make(chan struct{})}
	ctx, e.cancel = context.WithCancel(ctx)
	needed, cancelLookup := context.WithCancel(ctx)
	e.needed = needed

	e.begin = sync.OnceFunc(func() {
		go func() {
			defer close(e.done)
			defer func() {
				if p := recover(); p != nil {
					// Fall back to the regular fetch, which will hit the same panic and report it.
					e.err = errNotEarly
				}
			}()

			e.err = ctx.Err()
			if e.err == nil {
				e.err = g.config.Upstream.Fetch(ctx, mv, k, e.read)
			}
			if e.failure() != nil {
				cancelLookup()
			}
		}()
	})

	switch {
	case k != artifact.Zip:
		e.begin()
	case g.config.Sums == nil:
		// Probe the upstream only if it is not a centre. A centre also answers the record lookup,
		// and a probe would make it send the zip twice.
		e.slow = time.AfterFunc(SlowRecord, e.begin)
	}
	return e
}

// read reads the response body into memory. It returns errNotEarly if the body is a zip, is too
// large or is truncated.
func (e *earlyFetch) read(body io.Reader, size int64, source string) error {
	if e.kind.IsBlob(size) {
		return errNotEarly
	}
	b, err := io.ReadAll(io.LimitReader(body, artifact.MaxInline+1))
	wrongSize := size >= 0 && int64(len(b)) != size
	if err != nil || len(b) > artifact.MaxInline || wrongSize {
		return fmt.Errorf("%w: %d bytes of %d, %v", errNotEarly, len(b), size, err)
	}

	e.body, e.source = b, source
	return nil
}

// failure returns the upstream's error, or nil. It must not be called until e.done is closed.
func (e *earlyFetch) failure() error {
	if errors.Is(e.err, errNotEarly) {
		return nil
	}
	return e.err
}

// graceTime is how long the upstream may take to answer after the checksum database has failed. If
// both are silent, this node's upstream access is probably down, and another node can fetch.
const graceTime = 10 * time.Second

// refused waits for the upstream's response and returns its error, if any. If the timeout channel
// late fires first, it returns nil.
func (e *earlyFetch) refused(late <-chan time.Time) error {
	e.begin()
	select {
	case <-e.done: // the fetch has finished or was canceled
		return e.failure()
	case <-late:
		return nil
	}
}

// admit waits for the body and passes it to [intake.accept]. If done is false, the caller must
// fetch the artifact again. This also happens if the body fails verification, so that the second
// fetch raises the alarm and tries the next source.
func (e *earlyFetch) admit(ctx context.Context, in *intake) (done bool, err error) {
	if e == nil || e.kind == artifact.Zip {
		return false, nil
	}

	// There is no need to select on ctx, because canceling it also ends the fetch.
	<-e.done
	if errors.Is(e.err, errNotEarly) {
		return false, nil
	}
	if e.err != nil {
		return true, e.err
	}

	in.mute = true
	err = in.accept(ctx, bytes.NewReader(e.body), int64(len(e.body)), e.source)
	in.mute = false
	return !artifact.IsRefusal(err), err
}

// drop cancels the fetch, if it is running, and waits for it to return.
func (e *earlyFetch) drop() {
	if e == nil {
		return
	}
	e.cancel()
	if e.slow == nil || !e.slow.Stop() {
		e.begin()
		<-e.done
	}
}
