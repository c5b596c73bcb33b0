package gate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// A malicious node can invent acks, and so make the cluster commit the digest of another version's
// zip. Such a blob is forged. So every open of a blob checks that it belongs to the requested
// version (artifact.CheckOf), which needs no state and also finds old forgeries. A forged blob is
//
//	refused    with 403 for this version, and still served for its real version
//	reported   once per process, as a failed check
//	missing    for this version, so the node does not report that it has all blobs
//
// It is checked again daily. Peers and the upstream are not asked: no other bytes have that
// digest.

// forged means that the blob committed for a version does not belong to that version.
type forged struct {
	ref artifact.Ref
	why error
}

func (e *forged) Error() string {
	return fmt.Sprintf("the cluster has committed %v for it, which is not what its record says: %v", e.ref, e.why)
}
func (e *forged) Unwrap() error { return artifact.ErrRefused }

// IsForged reports whether err says that a blob is forged. No source can repair such a blob.
func IsForged(err error) bool {
	var f *forged
	return errors.As(err, &f)
}

// forgeries caches the blobs that were found not to belong to their version. Entries never expire,
// because the contents for a given digest cannot change.
type forgeries struct {
	mu  sync.RWMutex
	all map[forgery]error // guarded by mu; the values have type *forged
}

type forgery struct {
	module module.Version
	kind   artifact.Kind
	digest artifact.Digest
}

// maxForgeries limits the number of cached forgeries. Any others are checked again on each request.
const maxForgeries = 1 << 12

func (fs *forgeries) of(man artifact.Manifest, k artifact.Kind) error {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	return fs.all[forgery{man.Module, k, man.Ref(k).Digest}]
}

// add adds a forgery, and reports whether it is new.
func (fs *forgeries) add(man artifact.Manifest, k artifact.Kind, err error) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	key := forgery{man.Module, k, man.Ref(k).Digest}
	if fs.all[key] != nil || len(fs.all) >= maxForgeries {
		return false
	}

	if fs.all == nil {
		fs.all = map[forgery]error{}
	}
	fs.all[key] = err
	return true
}

// Genuine returns nil if the stored blob of kind k really belongs to the manifest's version.
// Otherwise it raises the alarm and returns an error that satisfies [IsForged]. If the blob is
// damaged, it returns artifact.ErrDamaged.
func (g *Gate) Genuine(ctx context.Context, man artifact.Manifest, k artifact.Kind) error {
	if err := g.forgeries.of(man, k); err != nil {
		return err
	}

	why := g.config.Store.CheckOf(ctx, man, k)
	if !errors.Is(why, artifact.ErrRefused) {
		return why
	}

	err := &forged{man.Ref(k), why}
	if g.forgeries.add(man, k, err) {
		e := Event{Module: man.Module, Kind: k, Bytes: man.Ref(k).Size}
		g.config.Reporter.Alarm("committed", reasonOf(why), err, e, "digest", man.Ref(k).Digest)
		g.config.Forged(man, k)
	}
	return err
}

// Open opens the manifest's blob of kind k. It fails if the blob is forged.
func (g *Gate) Open(ctx context.Context, man artifact.Manifest, k artifact.Kind) (*os.File, error) {
	if err := g.forgeries.of(man, k); err != nil {
		return nil, err
	}

	f, err := g.config.Store.OpenContext(ctx, man.Ref(k))
	if err != nil || artifact.CheckOf(ctx, f, man, k) == nil {
		return f, err
	}

	_ = f.Close() // it was only read
	if err := artifact.NotAbsent(g.Genuine(ctx, man, k)); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("%v changed between two reads: %w", man.Ref(k), artifact.ErrDamaged)
}

// IsKnownForgery reports whether this process has already found the manifest's blob of kind k to be
// forged.
func (g *Gate) IsKnownForgery(man artifact.Manifest, k artifact.Kind) bool {
	return g.forgeries.of(man, k) != nil
}
