package gate

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Peers verify a blob before they acknowledge it. But a malicious node can invent these
// acknowledgements, and so make the cluster commit, say, the digest of the zip of v1.0.0 for
// v1.1.0. We then call the blob of v1.1.0 forged.
//
// To detect this, the gate checks that a blob belongs to the requested version whenever it opens
// the blob (see artifact.CheckOf). The check needs no saved state, so it also finds old forgeries.
// A forged blob is
//
//	refused    with 403 for this version, and still served for its real version
//	reported   once per process, as a failed check
//	missing    for this version, so the node does not report that it has all blobs
//
// Package upkeep checks a forged blob again daily. Downloading it again would not help, because any
// copy with the committed digest has the same wrong contents.

// forgedError means that the blob committed for a version does not belong to that version.
type forgedError struct {
	ref   artifact.Ref
	cause error
}

func (e *forgedError) Error() string {
	return fmt.Sprintf("the cluster has committed %v for it, which is not what its record says: %v", e.ref, e.cause)
}
func (e *forgedError) Unwrap() error { return artifact.ErrVerification }

// IsForged reports whether err indicates that a blob is forged. Such a blob matches the committed
// digest but does not belong to its version, so downloading it again cannot help.
func IsForged(err error) bool {
	var f *forgedError
	return errors.As(err, &f)
}

// forgeryCache caches the blobs that were found not to belong to their version. Entries never
// expire, because the contents for a given digest cannot change.
type forgeryCache struct {
	mu   sync.RWMutex
	errs map[forgeryKey]error // guarded by mu; the values have type *forgedError
}

type forgeryKey struct {
	module module.Version
	kind   artifact.Kind
	digest artifact.Digest
}

func forgeryKeyOf(man artifact.Manifest, k artifact.Kind) forgeryKey {
	return forgeryKey{module: man.Module, kind: k, digest: man.Ref(k).Digest}
}

// maxForgeries limits the number of cached forgeries. Any others are checked again on each request.
const maxForgeries = 1 << 12

func (fs *forgeryCache) lookup(man artifact.Manifest, k artifact.Kind) error {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	return fs.errs[forgeryKeyOf(man, k)]
}

// add adds a forgery, and reports whether it is new.
func (fs *forgeryCache) add(man artifact.Manifest, k artifact.Kind, err error) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	key := forgeryKeyOf(man, k)
	if fs.errs[key] != nil || len(fs.errs) >= maxForgeries {
		return false
	}

	if fs.errs == nil {
		fs.errs = map[forgeryKey]error{}
	}
	fs.errs[key] = err
	return true
}

// CheckGenuine returns nil if the stored blob of kind k really belongs to the manifest's version.
// Otherwise it reports the forgery and returns an error that satisfies [IsForged]. If the blob is
// damaged, it returns artifact.ErrDamaged.
func (g *Gate) CheckGenuine(ctx context.Context, man artifact.Manifest, k artifact.Kind) error {
	if err := g.forgeries.lookup(man, k); err != nil {
		return err
	}

	checkErr := g.config.Store.CheckOf(ctx, man, k)
	if !errors.Is(checkErr, artifact.ErrVerification) {
		return checkErr
	}

	err := &forgedError{ref: man.Ref(k), cause: checkErr}
	if g.forgeries.add(man, k, err) {
		e := Event{Module: man.Module, Kind: k, Bytes: man.Ref(k).Size}
		g.config.Reporter.Alarm("committed", reasonOf(checkErr), err, e, "digest", man.Ref(k).Digest)
		g.config.Forged(man, k)
	}
	return err
}

// IsKnownForgery reports whether this process has already found the manifest's blob of kind k to be
// forged.
func (g *Gate) IsKnownForgery(man artifact.Manifest, k artifact.Kind) bool {
	return g.forgeries.lookup(man, k) != nil
}
